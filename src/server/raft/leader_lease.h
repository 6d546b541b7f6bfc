// LeaderLease tracks the time during which no other replica can become the leader, so that the leader can
// serve reads without contacting a quorum (Ongaro's thesis, section 6.4.1).
//
// A follower that has received a heartbeat does not vote for an election timeout. Each heartbeat round that a
// quorum acknowledges therefore extends the lease. docs/design/metadata.md has the timing argument. Not
// thread-safe.
#pragma once

#include <algorithm>

#include "common/base/clock.h"
#include "server/raft/context.h"

namespace curvefs::raft {

class LeaderLease {
 public:
  // Both arguments must outlive the lease.
  LeaderLease(const GroupOptions& options, const ReplicaState& state) : options_(options), state_(state) {}

  // False if the host is configured without leases. The lease is then never valid.
  bool enabled() const { return options_.lease.clock != nullptr; }
  // Returns the time on the lease's clock, or zero if leases are not enabled.
  SteadyTime Now() const { return enabled() ? options_.lease.clock->Steady() : SteadyTime{}; }

  bool IsValid() const { return enabled() && state_.leads && !disabled_for_term_ && Now() < until_; }
  // True if a lease was acquired, was not revoked, and has less than half of its length left.
  bool NeedsRenewal() const { return until_ != SteadyTime{} && Now() + Length() / 2 > until_; }

  // A quorum has acknowledged a heartbeat round that started at `round_start`.
  void Extend(SteadyTime round_start);
  // Ends the current lease. A later round can start a new one.
  void Revoke() { until_ = {}; }
  // Ends the current lease and prevents new ones until StartTerm.
  void DisableForTerm();
  // This replica has become the leader.
  void StartTerm();

  // Leases that the leader grants to its clients, which must end before its own does. See
  // Group::GrantableLease.
  LeaseGrant Grantable() const;
  void RecordGrant(SteadyTime until) { granted_until_ = std::max(granted_until_, until); }
  bool HasActiveGrants() const { return enabled() && Now() < granted_until_; }

  // The follower's side of the lease. Call OnLeaderSeen for each append and heartbeat.
  void OnLeaderSeen() { leader_seen_tick_ = state_.ticks; }
  uint64_t ticks_without_leader() const { return state_.ticks - leader_seen_tick_; }
  bool LeaderMayHoldLease() const { return enabled() && ticks_without_leader() < options_.election_ticks; }
  // True if `message` must be dropped, because it could make this replica vote during the leader's lease.
  bool WouldBreakLease(const Message& message) const;

 private:
  Duration Length() const;
  double DriftFactor() const;

  const GroupOptions& options_;
  const ReplicaState& state_;
  SteadyTime until_{};
  SteadyTime granted_until_{};
  uint64_t leader_seen_tick_ = 0;
  bool disabled_for_term_ = false;
};

}  // namespace curvefs::raft
