// OutgoingSnapshots runs a leader's snapshot transfers, one for each follower that needs entries that the log
// no longer has. It reports their results to the engine and protects the log that the followers will need
// next. Not thread-safe.
#pragma once

#include <cstdint>
#include <map>

#include "server/raft/context.h"
#include "server/raft/snapshot_policy.h"
#include "server/raft/snapshot_transfer.h"

namespace curvefs::raft {

class OutgoingSnapshots {
 public:
  // All arguments must outlive this object.
  OutgoingSnapshots(HostContext& host, const ReplicaState& state, StateMachine& machine,
                    SnapshotPolicy& policy)
      : host_(host), state_(state), machine_(machine), policy_(policy) {}

  // Starts the transfer that a kSnapshot message of the engine asks for. If there is no suitable snapshot, it
  // requests one from the policy and reports a failure, after which the engine retries.
  void Start(const MessageHead& message);
  // Resends unacknowledged chunks and fails transfers that have stalled.
  void Tick();
  void OnReply(const SnapshotReply& reply);
  // Notices when a follower has installed its snapshot and continues from the log.
  void OnAppendReply(const Message& reply);

  // Returns the highest index, at most `wanted`, up to which the log may be compacted. Without the entries
  // after its snapshot, a follower would immediately need another snapshot.
  Index LimitCompaction(Index wanted);

  // These abandon transfers without notifying the engine.
  void Cancel(ReplicaId replica);
  void CancelAll();

  // The number of transfers in progress.
  size_t size() const { return senders_.size(); }

 private:
  struct Install {
    Index index;
    uint64_t start_tick;
  };

  void ReportFailure(ReplicaId replica) { host_.engine.ReportSnapshot(state_.group, replica, false); }

  HostContext& host_;
  const ReplicaState& state_;
  StateMachine& machine_;
  SnapshotPolicy& policy_;
  std::map<ReplicaId, SnapshotSender> senders_;
  std::map<ReplicaId, Install> installs_;             // Followers that are installing a delivered snapshot.
  std::map<ReplicaId, uint64_t> backoff_until_tick_;  // Followers that refused a snapshot.
};

}  // namespace curvefs::raft
