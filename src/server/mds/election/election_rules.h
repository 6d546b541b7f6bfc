// The MDS leader election as a pure state machine. Each method takes an event and the current time, and
// returns the actions to perform. It does no I/O and reads no clock; election.h drives it. Not thread-safe.
//
// The algorithm is that of etcd's concurrency.Election. Each candidate puts a key under a common prefix,
// attached to its own lease. It becomes the leader when no older key exists. A candidate watches only its
// immediate predecessor, so a departure wakes one other candidate. The revision that created the leader's key
// identifies the leadership epoch; later leaders have higher revisions.
//
//   grant a lease -> put the key -> list the keys -> wait for the predecessor, and list again
//                                                 -> no predecessor: read the own key -> lead
//
// The final read is necessary. If etcd expires all leases at once, every candidate's wait ends although no
// key is left. Any failure ends the round: the candidate revokes its lease and, after a pause, starts a new
// round with a new lease.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "server/mds/etcd/coordinator.h"

namespace curvefs::mds {

struct ElectionOptions {
  std::string prefix = "election/";
  std::string name;  // The value of the election key: the address at which this MDS serves.
  // The election timeout of the etcd cluster itself.
  Duration election_timeout = std::chrono::seconds(3);
  // At least 1.5 times election_timeout, so that the lease survives an etcd election.
  Duration lease_time = std::chrono::seconds(10);
  // How often the leader verifies that its key still exists.
  Duration periodic_get_time = std::chrono::seconds(2);
  // How long the leader waits for that read before it gives up leadership.
  Duration get_timeout = std::chrono::seconds(10);

  Status Check() const;  // Returns kInvalid if the options are inconsistent.
};

class ElectionRules {
 public:
  // An action for the driver. The driver passes `round` back with the result; results of earlier rounds are
  // ignored.
  struct Effect {
    enum class Kind {
      kGrant,             // Grant a lease, then call OnLeaseGranted.
      kPutKey,            // Put own_key() with `lease` unless it exists, then call OnKeyCreated.
      kList,              // List the keys under the prefix, then call OnCandidatesListed.
      kWatchPredecessor,  // Watch `key` from `revision`, replacing any earlier watch; call OnPredecessorGone.
      kReadOwnKey,        // Read own_key(), then call OnOwnKeyRead.
      kKeepAlive,         // Renew `lease`, then call OnLeaseRenewed.
      kRevoke,            // Revoke `lease`. The result is ignored.
      kLead,              // This MDS is now the leader, with epoch().
      kStop,              // This MDS is no longer the leader, for the reason `reason`.
    };
    Kind kind;
    uint64_t round = 0;
    LeaseId lease;
    std::string key;
    Revision revision = 0;
    Duration timeout{};
    std::string reason;
  };
  using Effects = std::vector<Effect>;

  explicit ElectionRules(ElectionOptions options);

  Effects Start(SteadyTime now);
  Effects OnLeaseGranted(SteadyTime now, uint64_t round, const Result<LeaseId>& lease);
  // `created` is the revision that created the key, or kTimedOut if the outcome is unknown.
  Effects OnKeyCreated(SteadyTime now, uint64_t round, const Result<Revision>& created);
  Effects OnCandidatesListed(SteadyTime now, uint64_t round, const Result<Listing>& listing);
  Effects OnPredecessorGone(SteadyTime now, uint64_t round);
  Effects OnOwnKeyRead(SteadyTime now, uint64_t round, const Result<std::optional<Entry>>& entry);
  // `sent_at` is the time at which the renewal was sent.
  Effects OnLeaseRenewed(SteadyTime now, uint64_t round, SteadyTime sent_at, const Result<Duration>& time);
  // A watch of the prefix saw the own key deleted at `revision`.
  Effects OnOwnKeyDeleted(SteadyTime now, Revision revision);
  // Performs the actions that are due. Calling it before next_tick() is harmless.
  Effects Tick(SteadyTime now);
  // Ends leadership and starts a new round after a pause.
  Effects StepDown(SteadyTime now, const std::string& reason);
  // Ends leadership or candidacy until Start is called again.
  Effects Resign(SteadyTime now);

  bool leads() const { return phase_ == Phase::kLead; }
  Revision epoch() const { return leads() ? created_ : 0; }
  const std::string& own_key() const { return key_; }
  LeaseId lease() const { return lease_; }
  // Returns the time of the next Tick, or nullopt if none is needed.
  std::optional<SteadyTime> next_tick() const;

 private:
  enum class Phase { kIdle, kGrant, kPutKey, kListCandidates, kWait, kCheck, kLead, kRoundPause };

  Effects EndRound(SteadyTime now, const std::string& reason);
  Effect InRound(Effect effect) const;  // Sets effect.round.
  bool IsStale(uint64_t round) const {
    return round != round_ || phase_ == Phase::kIdle || phase_ == Phase::kRoundPause;
  }

  const ElectionOptions options_;
  Phase phase_ = Phase::kIdle;
  uint64_t round_ = 0;
  LeaseId lease_;
  std::string key_;
  Revision created_ = 0;
  SteadyTime begin_round_{};  // In kRoundPause, when the pause ends. Otherwise, when the round began.
  SteadyTime lease_until_{}, keep_alive_at_{};    // Valid from kPutKey on.
  bool keeping_alive_ = false, getting_ = false;  // A request is in flight.
  // In kLead: when to read the own key next, and the deadline of that read.
  SteadyTime get_at_{}, get_deadline_{};
};

}  // namespace curvefs::mds
