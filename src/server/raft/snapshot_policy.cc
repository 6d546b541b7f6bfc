#include "server/raft/snapshot_policy.h"

#include <utility>

namespace curvefs::raft {

void SnapshotPolicy::OnTransferStarted() {
  follower_waiting_ = false;
  hold_until_tick_ = 0;
}

bool SnapshotPolicy::IsLogLong() const {
  return state_.applied - state_.snapshot.index >= host_.options.snapshot_entries ||
         applied_bytes_ >= host_.options.snapshot_bytes;
}

// Rewriting a large state to discard a comparatively small log is wasteful, unless that log prevents
// trimming.
bool SnapshotPolicy::IsDue() const {
  if (!IsLogLong() || state_.ticks < hold_until_tick_) return false;
  const uint64_t cost = machine_.snapshot_cost_bytes();
  const GroupLogInfo log = *host_.log.Info(state_.group);
  return cost <= host_.options.snapshot_bytes || log.bytes >= cost / 4 || log.blocks_trim;
}

bool SnapshotPolicy::TryStart() {
  if (in_progress_) return false;
  const bool requested = std::exchange(requested_, false);
  if (state_.applied <= state_.snapshot.index || (!requested && !IsDue())) return false;
  in_progress_ = true;
  applied_bytes_ = 0;
  return true;
}

void SnapshotPolicy::OnFinished(bool success) {
  in_progress_ = false;
  // Under load, the next snapshot would start before the engine tries to send this one. A snapshot cannot be
  // opened while the next one is being written, so the follower would starve.
  if (success && std::exchange(follower_waiting_, false)) {
    hold_until_tick_ = state_.ticks + 20 * host_.options.election_ticks;
  }
}

}  // namespace curvefs::raft
