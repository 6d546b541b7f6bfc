#include "server/metaserver/process/unsafe_recovery.h"

#include <algorithm>

#include "common/base/format.h"
#include "common/base/log.h"
#include "server/metaserver/process/server_dir.h"
#include "server/metaserver/replica/state_machine.h"

namespace curvefs::metaserver {
namespace {

constexpr uint64_t kReadBatchBytes = 4 << 20;

struct NoBackground final : Background {
  void Run(std::function<void()>, std::function<void()>) override { CURVEFS_CHECK(false); }
};

}  // namespace

Result<UnsafeRecoveryReport> ForceSingleReplica(Disk& disk, raft::LogStore& log, const std::string& state_dir,
                                                raft::GroupId group, raft::ReplicaId survivor,
                                                MetaEngine engine) {
  const auto info = log.Info(group);
  if (!info) return Fail(Code::kNotFound, fmt::format("the Raft log has no entries for copyset {}", group));
  NoBackground background;
  ASSIGN_OR_RETURN(auto replica,
                   CopysetStateMachine::Open(disk, state_dir, {}, Clock::System(), background, engine));
  if (replica->applied() < info->base.index) {
    return Fail(Code::kCorrupt,
                fmt::format("the state in {} ends at index {}, but the Raft log starts after index {}; "
                            "recover another replica",
                            state_dir, replica->applied(), info->base.index));
  }
  UnsafeRecoveryReport done{
      .before = {}, .last = info->last, .committed = std::max(info->hard.commit, replica->applied())};
  while (replica->applied() < info->last) {
    ASSIGN_OR_RETURN(const auto entries,
                     log.Read(group, replica->applied() + 1, info->last + 1, kReadBatchBytes));
    RETURN_IF_ERROR(replica->Apply(entries));
  }
  done.before = replica->members();
  if (!done.before.Contains(survivor)) {
    return Fail(Code::kInvalid, fmt::format("replica {} is not a member of copyset {}", survivor, group));
  }
  ASSIGN_OR_RETURN(const bool rolled_back, disk.Exists(state_dir + kRolledBackMarker));
  if (done.before.voters == std::vector{survivor} && done.before.learners.empty() && !rolled_back)
    return Fail(Code::kInvalid,
                fmt::format("replica {} is already the only member of copyset {}", survivor, group));
  LogError("unsafe recovery is making one replica the only member of its copyset",
           {{"copyset", group}, {"replica", survivor}, {"detail", kUnsafeRecoveryWarning}});
  // Use a new term. Write the state before the log, as when a Raft checkpoint is installed: after a crash in
  // between, the next start resets the log to match the state.
  ASSIGN_OR_RETURN(const raft::CheckpointMeta meta,
                   replica->ForceSingleMember(survivor, std::max(info->hard.term, replica->term()) + 1));
  RETURN_IF_ERROR(log.Reset(group, meta, {.term = meta.term, .commit = meta.index}));
  RETURN_IF_ERROR(log.Sync());
  RETURN_IF_ERROR(disk.WriteFileAtomically(state_dir + kRecoveredMarker, ""));
  if (rolled_back) RETURN_IF_ERROR(disk.Remove(state_dir + kRolledBackMarker));
  RETURN_IF_ERROR(disk.SyncDir(state_dir));
  return done;
}

Result<UnsafeRecoveryReport> RecoverCopyset(Disk& disk, const std::string& dir, raft::GroupId group,
                                            raft::ReplicaId survivor, bool yes_lose_data) {
  if (!yes_lose_data) return Fail(Code::kInvalid, std::string(kUnsafeRecoveryWarning));
  ASSIGN_OR_RETURN(const bool there, disk.Exists(dir + "/curvefs-metaserver.toml"));
  if (!there) return Fail(Code::kNotFound, dir + " is not the directory of a metaserver");
  ASSIGN_OR_RETURN(auto server, ServerDir::Open(disk, dir, 0));
  ASSIGN_OR_RETURN(const auto copysets, server->Copysets());
  auto found = std::find_if(copysets.begin(), copysets.end(), [&](const auto& c) { return c.id == group; });
  if (found == copysets.end())
    return Fail(Code::kNotFound, fmt::format("{} has no replica of copyset {}", dir, group));
  if (found->self != survivor) {
    return Fail(Code::kInvalid, fmt::format("{} has replica {} of copyset {}, not replica {}", dir,
                                            found->self, group, survivor));
  }
  ASSIGN_OR_RETURN(auto log, raft::LogStore::Open(disk, server->log_dir(), {}, nullptr));
  return ForceSingleReplica(disk, *log, server->CopysetDir(group), group, survivor, server->engine());
}

}  // namespace curvefs::metaserver
