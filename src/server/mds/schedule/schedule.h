// Decides which replicas and leaders of copysets should move. It takes a ClusterView and the time, and
// produces operators. It does no I/O and is not thread-safe.
//
// An operator is a sequence of steps that changes one copyset. The next step is derived from heartbeats
// alone, so steps may be repeated. If an MDS failover loses an operator halfway, the new leader finds the
// surplus voter or leftover learner and completes the work.
//
// There are four schedulers, in order of priority, each with its own concurrency limit:
//   recover   replaces failed replicas and those on offline or retired metaservers
//   replica   corrects too few or too many voters, leftover learners, and two replicas in one zone
//   copyset   balances the number of replicas per metaserver
//   leader    balances the number of leaders per metaserver
//
// A copyset with one voter gains learners, but no voter until it can have all. With two voters, the loss of
// either would stop it.
//
// Balancing makes only moves that reduce the sum of the squared loads by more than a tolerance, so it does
// not undo its own moves. Elections can undo them, when a metaserver is too overloaded to remain a leader.
// Such a metaserver receives no leaders for a pause that doubles each time.
#pragma once

#include <algorithm>
#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <unordered_map>
#include <vector>

#include "common/base/clock.h"

namespace curvefs::mds {

// kUnknown means that no heartbeat has arrived yet, or that none is expected.
enum class Health { kUnknown, kOnline, kUnstable, kOffline };
const char* ToString(Health health);

struct MetaserverView {
  uint32_t id = 0, zone = 0, pool = 0;
  Health health = Health::kUnknown;
  bool stable = false;   // Online for long enough to receive replicas or leaders.
  bool retired = false;  // An administrator has asked for its replicas to be moved away.
  bool leaving = false;  // It is retired, and its replicas need no replacement if no zone can have one.
  bool full = false;     // Its disk has no space for more replicas.
};

struct Member {
  uint64_t replica = 0;
  bool learner = false;
  bool failed = false;  // The replica has stopped or is missing, although its metaserver is alive.
  bool operator==(const Member&) const = default;
};
constexpr uint32_t MetaserverOfReplica(uint64_t replica) {
  return static_cast<uint32_t>(replica);
}
constexpr uint64_t ReplicaId(uint32_t generation, uint32_t metaserver) {
  return uint64_t{generation} << 32 | metaserver;
}

struct CopysetView {
  uint32_t id = 0, pool = 0;
  std::vector<Member> members;    // As reported by the leader. If empty, the copyset is not scheduled.
  uint32_t leader = 0;            // The id of the leader's metaserver, or 0 if no leader has reported.
  std::vector<uint64_t> present;  // The replicas that exist on their metaservers, whether members or not.

  // Returns null if the replica is not a member.
  const Member* FindMember(uint64_t replica) const {
    const auto found = std::ranges::find(members, replica, &Member::replica);
    return found == members.end() ? nullptr : &*found;
  }
  size_t voters() const { return static_cast<size_t>(std::ranges::count(members, false, &Member::learner)); }
};

struct ClusterView {
  std::unordered_map<uint32_t, MetaserverView> metaservers;
  std::map<uint32_t, CopysetView> copysets;

  // Returns the metaserver of a replica. One that is not registered is offline, and its id and zone are 0.
  const MetaserverView& HostOf(uint64_t replica) const;
  bool IsOnline(uint64_t replica) const { return HostOf(replica).health == Health::kOnline; }
};

enum class Scheduler { kRecover, kReplica, kCopyset, kLeader };
inline constexpr size_t kSchedulers = 4;
const char* ToString(Scheduler scheduler);

// Adds a replica, removes one, or does both in that order; or transfers leadership.
struct Operator {
  uint32_t copyset = 0;
  Scheduler by = Scheduler::kRecover;
  uint64_t add = 0, remove = 0;  // Replica ids, or 0 for none.
  bool promotes = true;          // If false, `add` remains a learner.
  bool shrinks = false;          // `remove` has no replacement.
  uint32_t lead = 0;             // The metaserver that should become the leader, or 0.
  uint32_t source = 0;           // The leader's metaserver at the start, which sends the Raft checkpoint.
  size_t min_voters = 0;         // No healthy voter is removed if there are only this many.
  std::string reason;
  SteadyTime begun{}, deadline{};
};

enum class Step { kCreate, kAddLearner, kPromote, kTransfer, kRemove, kDone };
const char* ToString(Step step);
struct NextStep {
  Step step = Step::kDone;
  uint32_t at = 0;       // The metaserver that must perform the step, or 0 if none can at present.
  uint64_t replica = 0;  // The replica that the step applies to.
};
// `copyset` must be the operator's copyset.
NextStep NextStepOf(const Operator& op, const CopysetView& copyset, const ClusterView& view);

struct ScheduleOptions {
  size_t replicas = 3;
  size_t max_operators[kSchedulers] = {64, 64, 32, 64};  // Concurrent operators per scheduler.
  size_t max_per_metaserver = 4;  // Concurrent incoming replicas per metaserver, and as many outgoing.
  Duration operator_timeout = std::chrono::minutes(15);  // An operator is abandoned after this time.
  Duration retry_after = std::chrono::minutes(1);        // The pause after an abandoned operator.
  Duration transfer_timeout = std::chrono::seconds(30);  // The operator_timeout of the leader scheduler.
  // A leader transfer has failed if the new leader does not last this long.
  Duration leader_probation = std::chrono::minutes(10);
  Duration rebalance_interval =
      std::chrono::hours(2);         // The minimum time between balancing moves of one copyset.
  size_t tolerance = 2;              // The accepted imbalance in replicas or leaders; at least 2.
  double relative_tolerance = 0.05;  // The same, as a fraction of the mean load. The larger applies.
};

// An event for the log and for `curvefs status`. The text is formatted by FormatLogLine.
struct Notice {
  std::string text;
  bool warning = false;
  std::string_view kind;  // Its kind in the event log. Empty if it is too routine for that.
};

class Schedule {
 public:
  explicit Schedule(ScheduleOptions options) : options_(options) {}

  // Removes the operators that are complete, obsolete or timed out, and starts new ones. `generation` returns
  // an unused upper half for a new replica id, or 0 if none is available yet.
  std::vector<Notice> Tick(const ClusterView& view, SteadyTime now,
                           const std::function<uint32_t()>& generation);

  const std::map<uint32_t, Operator>& operators() const { return operators_; }  // by copyset
  uint64_t done(Scheduler by) const { return done_[static_cast<size_t>(by)]; }
  uint64_t abandoned(Scheduler by) const { return abandoned_[static_cast<size_t>(by)]; }

 private:
  friend class Round;
  void RemoveFinishedOperators(const ClusterView& view, SteadyTime now, std::vector<Notice>* events);
  void CheckMovedLeaders(const ClusterView& view, SteadyTime now, std::vector<Notice>* events);
  void PauseLeaderMoves(uint32_t metaserver, SteadyTime now, std::vector<Notice>* events);
  bool MayReceiveLeader(uint32_t metaserver, SteadyTime now) const;

  const ScheduleOptions options_;
  std::map<uint32_t, Operator> operators_;
  std::map<uint32_t, SteadyTime> paused_until_;  // Copysets that are not scheduled before the given time.
  std::map<uint32_t, SteadyTime> no_rebalance_until_;  // The same, but only for balancing.
  // Pairs of a copyset and a metaserver that failed to receive its replica in time. Others are preferred.
  std::set<std::pair<uint32_t, uint32_t>> too_slow_;
  struct MovedLeader {
    uint32_t metaserver;
    SteadyTime probation_end;
  };
  std::map<uint32_t, MovedLeader> moved_leaders_;  // By copyset.
  struct LeaderPause {
    Duration length{};
    SteadyTime end{};
  };
  std::map<uint32_t, LeaderPause> leader_pauses_;  // By metaserver.
  uint64_t done_[kSchedulers] = {}, abandoned_[kSchedulers] = {};
};

}  // namespace curvefs::mds
