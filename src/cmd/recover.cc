#include "cmd/recover.h"

#include <cstdio>
#include <nlohmann/json.hpp>

#include "common/base/format.h"
#include "common/base/log.h"
#include "common/config/values.h"
#include "server/metaserver/process/retained_replicas.h"
#include "server/metaserver/process/unsafe_recovery.h"

namespace curvefs::cmd {
namespace {

using Json = nlohmann::ordered_json;

Result<uint64_t> ParseId(const std::string& text, const char* what) {
  const uint64_t id = config::ParseCount(text).value_or(0);
  if (id == 0) return Fail(Code::kInvalid, fmt::format("'{}' is not a valid {} ID", text, what));
  return id;
}

Json ListOf(const std::vector<raft::ReplicaId>& ids) {
  Json list = Json::array();
  for (raft::ReplicaId id : ids) list.push_back(id.value);
  return list;
}

}  // namespace

Status Recover(const std::string& dir, const std::string& copyset, const std::string& replica,
               bool yes_lose_data, bool json) {
  ASSIGN_OR_RETURN(const uint64_t group, ParseId(copyset, "copyset"));
  ASSIGN_OR_RETURN(const uint64_t survivor, ParseId(replica, "replica"));
  // The warning is printed with the result, so it must not also go to standard error.
  SetLogSink([](LogLevel, const std::string&) {});
  const std::string warning(metaserver::kUnsafeRecoveryWarning);
  auto done = metaserver::RecoverCopyset(Disk::Posix(), dir, raft::GroupId(group), raft::ReplicaId(survivor),
                                         yes_lose_data);
  if (!done && !yes_lose_data && done.error().code() == Code::kInvalid) {
    return {Code::kInvalid,
            done.error().message() + " Nothing was changed; confirm with --yes-i-know-data-may-be-lost"};
  }
  if (!done) return done.error();
  if (json) {
    const Json report{{"copyset", group},
                      {"survivor", survivor},
                      {"voters_before", ListOf(done->before.voters)},
                      {"learners_before", ListOf(done->before.learners)},
                      {"last", done->last},
                      {"known_committed", done->committed},
                      {"warning", warning}};
    std::printf("%s\n", report.dump(2).c_str());
    return {};
  }
  std::puts(
      fmt::format("replica {} is now the only member of copyset {}. Its log ends at entry {}, and entries up "
                  "to {} were known to be committed; the rest now count as committed too.\n{}",
                  survivor, group, done->last, done->committed, warning)
          .c_str());
  return {};
}

Status Restore(const std::string& dir, const std::string& copyset, const std::string& uuid) {
  ASSIGN_OR_RETURN(const uint64_t group, ParseId(copyset, "copyset"));
  ASSIGN_OR_RETURN(const auto restored,
                   metaserver::RestoreReplica(Disk::Posix(), dir, raft::GroupId(group), uuid));
  std::puts(fmt::format("restored replica {} of copyset {} (file system {}); start the metaserver",
                        restored.self.value, group, restored.fs.value)
                .c_str());
  return {};
}

}  // namespace curvefs::cmd
