#include "server/raft/checkpoint_policy.h"

#include <utility>

namespace curvefs::raft {

void CheckpointPolicy::OnTransferStarted() {
  follower_waiting_ = false;
  hold_until_tick_ = 0;
}

bool CheckpointPolicy::IsDue() const {
  if (state_.ticks < hold_until_tick_) return false;
  const GroupLogInfo log = *host_.log.Info(state_.group);
  // A checkpoint does not help if most of the log is retained for a follower.
  const bool is_long = state_.applied - state_.checkpoint.index >= host_.options.checkpoint_entries ||
                       applied_bytes_ >= host_.options.checkpoint_bytes ||
                       (log.bytes > log.limit_bytes && applied_bytes_ > log.bytes / 2);
  if (!is_long) return false;
  // Rewriting a large state to discard a comparatively small log is wasteful, unless that log prevents
  // trimming.
  const uint64_t cost = machine_.checkpoint_cost_bytes();
  return cost <= host_.options.checkpoint_bytes || log.bytes >= cost / 4 || log.blocks_trim;
}

bool CheckpointPolicy::TryStart() {
  if (in_progress_) return false;
  const bool requested = std::exchange(requested_, false);
  if (state_.applied <= state_.checkpoint.index || (!requested && !IsDue())) return false;
  in_progress_ = true;
  applied_bytes_ = 0;
  return true;
}

void CheckpointPolicy::OnFinished(bool success) {
  in_progress_ = false;
  // Under load, the next checkpoint would start before the engine tries to send this one. A checkpoint cannot
  // be opened while the next one is being written, so the follower would starve.
  if (success && std::exchange(follower_waiting_, false)) {
    hold_until_tick_ = state_.ticks + 20 * host_.options.election_ticks;
  }
}

}  // namespace curvefs::raft
