// A destroyed replica stays on the disk for a day, so that a wrong command can be undone.
//
// The replica's directory is renamed to DIR/copysets/ID.destroyed-T. Its Raft log moves from the shared log
// of the disk into the subdirectory "log". A restored replica therefore has the state, entries, term and vote
// that it had when it was destroyed, and is to Raft like one that was down.
#pragma once

#include <chrono>
#include <string>

#include "common/base/disk.h"
#include "server/metaserver/process/server_dir.h"
#include "server/raft/log_store.h"

namespace curvefs::metaserver {

inline constexpr std::chrono::seconds kReplicaRetention = std::chrono::hours(24);

// Moves a replica aside, with its log, after ServerDir::Withdraw. The Raft group must be closed. Blocks.
// After a failure (kNoSpace, kIo) or a crash, the replica is still withdrawn and the call can be repeated.
Status RetainReplica(Disk& disk, ServerDir& dir, raft::LogStore& log, raft::GroupId id);
// The same, but logs a failure. The next start of the metaserver tries again.
void RetainReplicaOrWarn(Disk& disk, ServerDir& dir, raft::LogStore& log, raft::GroupId id);

// Restores the most recently destroyed replica of copyset `id` in the directory of a stopped metaserver, and
// returns its description. `uuid` selects the copyset and may be empty if only one has had that id.
// Errors: kBusy if the metaserver runs; kNotFound if no such replica is retained; kExists if the metaserver
// has a live replica with that id; kInvalid if `uuid` is needed.
Result<CopysetDescription> RestoreReplica(Disk& disk, const std::string& dir, raft::GroupId id,
                                          const std::string& uuid);

}  // namespace curvefs::metaserver
