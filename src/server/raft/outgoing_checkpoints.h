// OutgoingCheckpoints runs a leader's checkpoint transfers, one for each follower that needs entries that the
// log no longer has. It reports their results to the engine and protects the log that the followers will need
// next. Not thread-safe.
#pragma once

#include <cstdint>
#include <map>

#include "server/raft/checkpoint_policy.h"
#include "server/raft/checkpoint_transfer.h"
#include "server/raft/context.h"

namespace curvefs::raft {

class OutgoingCheckpoints {
 public:
  // All arguments must outlive this object.
  OutgoingCheckpoints(HostContext& host, const ReplicaState& state, StateMachine& machine,
                      CheckpointPolicy& policy)
      : host_(host), state_(state), machine_(machine), policy_(policy) {}

  // Starts the transfer that a kCheckpoint message of the engine asks for. If there is no suitable
  // checkpoint, it requests one from the policy and reports a failure, after which the engine retries.
  void Start(const MessageHead& message);
  // Resends unacknowledged chunks and fails transfers that have stalled.
  void Tick();
  void OnReply(const CheckpointReply& reply);
  // Notices when a follower has installed its checkpoint and continues from the log.
  void OnAppendReply(const Message& reply);

  // Discards the entries that the checkpoint covers, except for a few that lagging followers may need. Also
  // retains those after a checkpoint in transfer, without which the follower would immediately need another
  // one, up to TransferOptions::retain_bytes.
  void CompactLog();

  // These abandon transfers without notifying the engine.
  void Cancel(ReplicaId replica);
  void CancelAll();

  // The number of transfers in progress.
  size_t size() const { return senders_.size(); }

 private:
  struct Install {
    Index index;
    uint64_t start_tick;
    uint64_t sent_bytes;
  };

  Index LimitCompaction(Index wanted);
  void ReportFailure(ReplicaId replica) { host_.engine.ReportCheckpoint(state_.group, replica, false); }

  HostContext& host_;
  const ReplicaState& state_;
  StateMachine& machine_;
  CheckpointPolicy& policy_;
  std::map<ReplicaId, CheckpointSender> senders_;
  std::map<ReplicaId, Install> installs_;             // Followers that are installing a delivered checkpoint.
  std::map<ReplicaId, uint64_t> backoff_until_tick_;  // Followers that refused a checkpoint.
};

}  // namespace curvefs::raft
