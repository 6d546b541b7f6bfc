#include "cmd/offline.h"

#include <cstdio>
#include <nlohmann/json.hpp>

#include "common/base/format.h"
#include "common/base/log.h"
#include "common/config/values.h"
#include "server/metaserver/process/retained_replicas.h"
#include "server/metaserver/process/server_dir.h"
#include "server/metaserver/process/unsafe_recovery.h"
#include "server/metaserver/replica/state_machine.h"
#include "server/raft/log_store.h"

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

// A dump never writes a Raft checkpoint, so it has no background work.
struct NoBackground final : metaserver::Background {
  void Run(std::function<void()>, std::function<void()>) override { CURVEFS_CHECK(false); }
};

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

Status DumpState(const std::string& dir, const std::string& copyset) {
  ASSIGN_OR_RETURN(const uint64_t group, ParseId(copyset, "copyset"));
  const raft::GroupId id(group);
  Disk& disk = Disk::Posix();
  ASSIGN_OR_RETURN(auto server, metaserver::ServerDir::OpenToRead(disk, dir));
  raft::LogOptions options;
  options.journal.read_only = true;
  kv::JournalRecovery recovery;
  ASSIGN_OR_RETURN(auto log, raft::LogStore::Open(disk, server->log_dir(), options, &recovery));
  const auto info = log->Info(id);
  if (!info) return {Code::kNotFound, fmt::format("{} has no replica of copyset {}", dir, copyset)};
  NoBackground background;
  kv::RocksOptions rocks;
  rocks.read_only = true;
  ASSIGN_OR_RETURN(auto replica,
                   metaserver::CopysetStateMachine::Open(disk, server->CopysetDir(id), {}, Clock::System(),
                                                         background, server->engine(), rocks));
  const raft::Index end = std::min(info->hard.commit, info->last);
  while (replica->applied() < end) {
    ASSIGN_OR_RETURN(const auto entries, log->Read(id, replica->applied() + 1, end + 1, 1 << 20));
    RETURN_IF_ERROR(replica->Apply(entries));
  }
  const kv::KVStore& store = replica->store();
  std::puts(fmt::format("applied {}", store.applied()).c_str());
  // The upper bound is greater than every key.
  return store.Scan("", std::string(kMaxKey, '\xff'), [](std::string_view key, std::string_view value) {
    std::puts(fmt::format("{} {}", HexEncode(key), HexEncode(value)).c_str());
    return true;
  });
}

}  // namespace curvefs::cmd
