#include "server/raft/recovery.h"

#include <algorithm>
#include <optional>

#include "common/base/format.h"

namespace curvefs::raft {
namespace {

// Makes sure that the group has a durable log that contains or follows the checkpoint's last entry.
Result<GroupLogInfo> AlignLogWithCheckpoint(LogStore& log, GroupId group, const CheckpointMeta& checkpoint,
                                            bool create) {
  if (create) {
    if (log.Info(group)) {
      return Fail(Code::kExists, fmt::format("Raft group {} already has a log on this disk", group));
    }
    RETURN_IF_ERROR(log.Reset(group, checkpoint, {.term = checkpoint.term, .commit = checkpoint.index}));
  }
  // A reopened group can have records that a full disk has not accepted yet, and the engine treats its
  // initial log as durable.
  RETURN_IF_ERROR(log.Sync());
  const std::optional<GroupLogInfo> info = log.Info(group);
  if (!info) return Fail(Code::kNotFound, fmt::format("Raft group {} has no log on this disk", group));
  if (checkpoint.index < info->base.index) {
    return Fail(
        Code::kCorrupt,
        fmt::format("the checkpoint of Raft group {} is missing or outdated: it ends at entry {}, but "
                    "the log starts after entry {}. Remove this replica and add a new one",
                    group, checkpoint.index, info->base.index));
  }
  if (log.TermOf(group, checkpoint.index) == checkpoint.term) return *info;

  // The replica crashed after it installed a checkpoint and before it reset the log. A vote from an earlier
  // term does not carry over to the checkpoint's term.
  HardState hard = info->hard;
  if (hard.term < checkpoint.term) hard = {.term = checkpoint.term};
  hard.commit = checkpoint.index;
  RETURN_IF_ERROR(log.Reset(group, checkpoint, hard));
  RETURN_IF_ERROR(log.Sync());
  return *log.Info(group);
}

}  // namespace

Result<EngineGroup> RecoverReplica(HostContext& host, GroupId group, ReplicaId self,
                                   const StateMachine& machine, bool create) {
  const CheckpointMeta checkpoint = machine.checkpoint();
  ASSIGN_OR_RETURN(const GroupLogInfo info, AlignLogWithCheckpoint(host.log, group, checkpoint, create));
  const Index applied = machine.applied();
  if (applied < checkpoint.index || applied > info.last) {
    return Fail(Code::kCorrupt,
                fmt::format("the state of Raft group {} does not match its log: entry {} is applied, but the "
                            "checkpoint ends at {} and the log at {}. Remove this replica and add a new one",
                            group, applied, checkpoint.index, info.last));
  }

  EngineGroup start{.self = self,
                    .election_ticks = host.options.election_ticks,
                    .heartbeat_ticks = host.options.heartbeat_ticks,
                    .max_append_bytes = host.options.max_append_bytes,
                    .max_inflight = host.options.max_inflight,
                    .hard = info.hard,
                    .applied = applied,
                    .members = checkpoint.members,
                    .checkpoint = checkpoint,
                    .base = info.base};
  // Establish applied <= commit <= last. Entries that a torn write removed were never acknowledged.
  start.hard.commit = std::min(std::max(start.hard.commit, applied), info.last);
  Index index = info.base.index;
  for (const LogStore::EntryHead& head : host.log.Heads(group)) {
    start.log.push_back({.term = head.term, .index = ++index, .kind = head.kind, .size = head.size});
    start.hard.term = std::max(start.hard.term, head.term);
    if (head.kind != EntryKind::kChange || index <= checkpoint.index || index > applied) continue;
    ASSIGN_OR_RETURN(auto entries, host.log.Read(group, index, index + 1, 0));
    MemberChange change;
    if (!DecodeChange(BytesOf(entries[0].payload), &change) || !ApplyChange(change, &start.members)) continue;
    if (change.kind != MemberChange::Kind::kRemove) start.newest_replica = index;
  }
  if (start.hard.term != info.hard.term) start.hard.vote = {};
  return start;
}

}  // namespace curvefs::raft
