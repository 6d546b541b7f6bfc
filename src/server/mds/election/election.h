// Runs the election state machine (election_rules.h) against a Coordinator, and tracks which MDS is the
// leader.
//
//   Election election(loop, coordinator, options, {.lead = OnElected, .stop = OnDeposed});
//   election.Start();
//   coordinator.Commit({.conditions = {election.Fence()}, ...});  // Applies only while this MDS leads.
//
// All calls and callbacks run on the loop. The coordinator must outlive the election.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "common/base/loop.h"
#include "server/mds/election/election_rules.h"
#include "server/mds/etcd/coordinator.h"
#include "server/mds/lifetime.h"

namespace curvefs::mds {

class Election {
 public:
  struct Events {
    // This MDS has become the leader. `epoch` is the etcd revision that created its election key.
    std::function<void(Revision epoch)> lead;
    // Leadership has ended. The MDS must stop serving requests before this callback returns.
    std::function<void(const std::string& reason)> stop;
  };

  Election(Loop& loop, Coordinator& coordinator, ElectionOptions options, Events events);
  ~Election();  // Does not revoke the lease; it expires.

  void Start();
  // Ends leadership or candidacy and revokes the lease, so that the successor need not wait for it to expire.
  // Calls `done` when etcd has replied, or after `timeout`.
  void Resign(Duration timeout, std::function<void()> done);
  // Ends leadership, for example after a failed commit, and becomes a candidate again.
  void StepDown(const std::string& reason) { Run(rules_.StepDown(now(), reason)); }

  bool leads() const { return rules_.leads(); }
  Revision epoch() const { return rules_.epoch(); }
  // Returns a condition that holds in etcd as long as this leadership epoch lasts. Requires leads().
  Condition Fence() const { return {rules_.own_key(), Condition::Of::kCreated, rules_.epoch()}; }
  // Returns the name of the candidate with the oldest key, as last observed, or "" if there is none.
  std::string leader() const;

 private:
  using Effects = ElectionRules::Effects;
  using Effect = ElectionRules::Effect;
  void LogCampaignError(const Status& s);
  void Run(Effects effects);
  void RunOne(const Effect& effect);
  void PutKey(const Effect& effect);
  void AwaitTick();
  void Observe();
  SteadyTime now() const { return loop_.clock().Steady(); }

  Loop& loop_;
  Coordinator& coordinator_;
  const ElectionOptions options_;
  const Events events_;
  ElectionRules rules_;
  std::string last_error_;  // The last error that was logged.
  Lifetime alive_;
  std::unique_ptr<Watch> predecessor_watch_;  // Watches the key of the preceding candidate.
  std::optional<SteadyTime> ticks_at_;

  std::unique_ptr<Watch> observer_;
  std::map<std::string, Entry> candidates_;
  bool observing_ = false;
};

}  // namespace curvefs::mds
