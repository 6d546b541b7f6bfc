// Reconciles a replica's Raft log with its state machine when the group is opened.
#pragma once

#include "common/base/status.h"
#include "server/raft/context.h"

namespace curvefs::raft {

// Returns the state from which the engine starts. With `create`, it first creates an empty log that follows
// the state machine's checkpoint. It repairs the log if a crash interrupted the installation of a checkpoint.
// The log is durable on return.
//
// Returns kExists if `create` is set and the log exists, kNotFound if it is not set and there is no log, and
// kCorrupt if the log and the state machine do not match.
Result<EngineGroup> RecoverReplica(HostContext& host, GroupId group, ReplicaId self,
                                   const StateMachine& machine, bool create);

}  // namespace curvefs::raft
