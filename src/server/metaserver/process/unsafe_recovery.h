// Unsafe recovery turns one surviving replica into the only member of a copyset that has permanently lost its
// majority. It runs offline, on the survivor's disk.
//
// The survivor's whole log is treated as committed. Entries that only the lost replicas had are lost, even if
// they were acknowledged, and the ids that they may have allocated are skipped. New replicas then join as
// usual. The lost replicas must never be restarted: they form a majority of the old membership, and would
// cause a split brain. The exception is a replica that is marked as rolled back, which does not vote.
#pragma once

#include <string>
#include <string_view>

#include "common/base/disk.h"
#include "common/base/status.h"
#include "meta/copyset/engine.h"
#include "server/raft/log_store.h"
#include "server/raft/types.h"

namespace curvefs::metaserver {

inline constexpr std::string_view kUnsafeRecoveryWarning =
    "WARNING: acknowledged changes that only the lost replicas had are lost. Never start the lost replicas "
    "again: wipe their disks. Only a replica that `curvefs status` has already reported as rolled back may "
    "stay, because it does not vote. Remount the file systems and run `curvefs fsck` on them.";

// Describes the replica as it was before the recovery.
struct UnsafeRecoveryReport {
  raft::Members before;
  raft::Index last = 0;       // The last index of its log.
  raft::Index committed = 0;  // Entries after this index may never have been committed.
};

// Makes `survivor`, whose state is in `state_dir`, the only member of its group, and logs the warning. No
// process may be using the state or the log. It is safe to repeat the call after a crash. Fails with kInvalid
// if the replica is not a member or is already the only one without being rolled back, and with kNotFound if
// `log` does not contain the group.
Result<UnsafeRecoveryReport> ForceSingleReplica(Disk& disk, raft::LogStore& log, const std::string& state_dir,
                                                raft::GroupId group, raft::ReplicaId survivor,
                                                MetaEngine engine = MetaEngine::kMemory);

// Does the same for a replica in the directory of a stopped metaserver. Fails with kBusy if the metaserver is
// running. Unless `yes_lose_data` is set, does nothing and returns kInvalid with the warning.
Result<UnsafeRecoveryReport> RecoverCopyset(Disk& disk, const std::string& dir, raft::GroupId group,
                                            raft::ReplicaId survivor, bool yes_lose_data);

}  // namespace curvefs::metaserver
