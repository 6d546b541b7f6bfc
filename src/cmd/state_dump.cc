#include "cmd/state_dump.h"

#include <cstdio>

#include "common/base/format.h"
#include "common/config/values.h"
#include "server/metaserver/process/server_dir.h"
#include "server/metaserver/replica/state_machine.h"
#include "server/raft/log_store.h"

namespace curvefs::cmd {
namespace {

// A dump never writes a Raft checkpoint, so it has no background work.
struct NoBackground final : metaserver::Background {
  void Run(std::function<void()>, std::function<void()>) override { CURVEFS_CHECK(false); }
};

}  // namespace

Status DumpState(const std::string& dir, const std::string& copyset) {
  const raft::GroupId id(config::ParseCount(copyset).value_or(0));
  if (!id) return {Code::kInvalid, fmt::format("'{}' is not a valid copyset ID", copyset)};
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
