// CheckpointPolicy decides when a replica takes a Raft checkpoint: when its log has grown long, on request,
// or when a follower needs a newer one. Not thread-safe.
#pragma once

#include <cstdint>

#include "server/raft/context.h"

namespace curvefs::raft {

class CheckpointPolicy {
 public:
  // All arguments must outlive the policy.
  CheckpointPolicy(const HostContext& host, const ReplicaState& state, const StateMachine& machine)
      : host_(host), state_(state), machine_(machine) {}

  // Requests a checkpoint regardless of the length of the log.
  void Request() { requested_ = true; }
  // A follower needs a checkpoint. The next one to finish is not replaced until its transfer has started.
  void OnFollowerWaiting() { follower_waiting_ = true; }
  void OnTransferStarted();
  void OnApplied(size_t payload_bytes) { applied_bytes_ += payload_bytes; }
  // A checkpoint from the leader has replaced the state.
  void OnRestored() { applied_bytes_ = 0; }

  // Returns true if a checkpoint is due and none is in progress. The caller must then take one and call
  // OnFinished.
  bool TryStart();
  void OnFinished(bool success);

  bool requested() const { return requested_; }
  bool in_progress() const { return in_progress_; }

 private:
  bool IsDue() const;

  const HostContext& host_;
  const ReplicaState& state_;
  const StateMachine& machine_;
  bool in_progress_ = false;
  bool requested_ = false;
  bool follower_waiting_ = false;
  uint64_t hold_until_tick_ = 0;  // Before this tick, only a request starts a checkpoint.
  uint64_t applied_bytes_ = 0;    // Since the last checkpoint.
};

}  // namespace curvefs::raft
