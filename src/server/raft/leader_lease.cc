#include "server/raft/leader_lease.h"

#include "common/base/injected_bug.h"

namespace curvefs::raft {

void LeaderLease::Extend(SteadyTime round_start) {
  if (enabled() && state_.leads && !disabled_for_term_) until_ = round_start + Length();
}

void LeaderLease::DisableForTerm() {
  disabled_for_term_ = true;
  Revoke();
}

void LeaderLease::StartTerm() {
  disabled_for_term_ = false;
  Revoke();
}

bool LeaderLease::WouldBreakLease(const Message& m) const {
  // A restarted replica does not remember its last heartbeat, so it waits a full timeout before it votes.
  const bool vote_request = m.type == MessageType::kVote || m.type == MessageType::kPreVote;
  if (vote_request && enabled() && state_.ticks < options_.election_ticks &&
      !InjectedBug("vote_after_restart")) {
    return true;
  }
  // A rejection with a higher term would make the engine forget its leader and become free to vote. If that
  // term has a leader, the leader will contact us.
  return m.reject && m.term > state_.engine.hard.term && !state_.is_leader && state_.engine.leader &&
         LeaderMayHoldLease();
}

// An interval that one clock measured lasts at least this fraction as long on any other clock.
double LeaderLease::DriftFactor() const {
  return (1 - options_.lease.max_drift) / (1 + options_.lease.max_drift);
}

// A follower withholds its vote for election_ticks of its own ticks. The first one can come immediately, so
// only election_ticks - 1 full intervals are certain. Its clock may also be fast while ours is slow.
Duration LeaderLease::Length() const {
  const auto tick = static_cast<double>(options_.lease.tick.count());
  const auto intervals = static_cast<double>(options_.election_ticks - 1);
  return Duration(static_cast<Duration::rep>(tick * intervals * DriftFactor()));
}

LeaseGrant LeaderLease::Grantable() const {
  if (!IsValid()) return {};
  // The client's clock may be slow while ours is fast.
  const auto left = static_cast<double>((until_ - Now()).count());
  return {.until = until_, .duration = Duration(static_cast<Duration::rep>(left * DriftFactor()))};
}

}  // namespace curvefs::raft
