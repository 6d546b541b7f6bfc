// The steps of operators, and the conditions under which they end.
#include "server/mds/schedule/schedule.h"

#include <algorithm>

#include "common/base/log.h"
#include "server/mds/schedule/schedule_round.h"

namespace curvefs::mds {
namespace {

// Returns true if the metaserver to be replaced has recovered before the new replica joined.
bool IsObsolete(const Operator& op, const CopysetView& copyset, const ClusterView& view) {
  if (op.by != Scheduler::kRecover || op.remove == 0 || copyset.FindMember(op.add) != nullptr) return false;
  const Member* member = copyset.FindMember(op.remove);
  if (member != nullptr && member->failed) return false;
  return view.IsOnline(op.remove) && !view.HostOf(op.remove).retired;
}

// The last command of an abandoned operator can add its learner after the next operator has chosen the same
// metaserver. That metaserver then refuses to create a second replica.
bool TargetIsOccupied(const Operator& op, const CopysetView& copyset) {
  return op.add != 0 && copyset.FindMember(op.add) == nullptr &&
         std::ranges::any_of(copyset.members, [&](const Member& member) {
           return member.replica != op.remove &&
                  MetaserverOfReplica(member.replica) == MetaserverOfReplica(op.add);
         });
}

// Returns true if a healthy replica must stay because its replacement is not online.
bool IsNeeded(uint64_t replica, const Operator& op, const ClusterView& view) {
  return op.add != 0 && !view.IsOnline(op.add) && view.IsOnline(replica);
}

// Returns true if another voter has been removed since the start, by a delayed command of the previous MDS.
bool LeavesTooFew(const Operator& op, const CopysetView& copyset) {
  const Member& member = *copyset.FindMember(op.remove);
  return !member.learner && !member.failed && copyset.voters() <= op.min_voters;
}

// Returns true if the new replica has failed or its metaserver is offline.
bool TargetFailed(const Operator& op, const CopysetView& copyset, const ClusterView& view) {
  const Member* added = op.add == 0 ? nullptr : copyset.FindMember(op.add);
  if (op.add == 0 || (added != nullptr && !added->learner && !IsNeeded(op.remove, op, view))) return false;
  if (added != nullptr && added->failed) return true;
  return view.HostOf(op.add).health == Health::kOffline;
}

// Leadership transfers appear in the event log as elections.
std::string_view EventKind(const Operator& op) {
  return op.by == Scheduler::kLeader ? "" : op.by == Scheduler::kCopyset ? "rebalance" : "repair";
}

std::string Describe(std::string_view event, const Operator& op) {
  std::string text = FormatLogLine(event, {{"copyset", op.copyset}});
  if (op.add != 0) text = FormatLogLine(text, {{"to_metaserver", MetaserverOfReplica(op.add)}});
  if (op.remove != 0) text = FormatLogLine(text, {{"from_metaserver", MetaserverOfReplica(op.remove)}});
  if (op.lead != 0) text = FormatLogLine(text, {{"new_leader", op.lead}});
  return FormatLogLine(text, {{"scheduler", ToString(op.by)}, {"reason", op.reason}});
}

}  // namespace

const MetaserverView& ClusterView::HostOf(uint64_t replica) const {
  static constexpr MetaserverView kUnregistered{.health = Health::kOffline};
  const auto found = metaservers.find(MetaserverOfReplica(replica));
  return found == metaservers.end() ? kUnregistered : found->second;
}

const char* ToString(Health health) {
  static constexpr const char* kNames[] = {"unknown", "online", "unstable", "offline"};
  return kNames[static_cast<size_t>(health)];
}
const char* ToString(Scheduler scheduler) {
  static constexpr const char* kNames[] = {"recover", "replica", "copyset", "leader"};
  return kNames[static_cast<size_t>(scheduler)];
}
const char* ToString(Step step) {
  static constexpr const char* kNames[] = {"create", "add learner", "promote", "transfer", "remove", "done"};
  return kNames[static_cast<size_t>(step)];
}

NextStep NextStepOf(const Operator& op, const CopysetView& copyset, const ClusterView& view) {
  if (op.add != 0) {
    const Member* member = copyset.FindMember(op.add);
    if (member == nullptr) {
      if (std::ranges::find(copyset.present, op.add) == copyset.present.end())
        return {Step::kCreate, MetaserverOfReplica(op.add), op.add};
      return {Step::kAddLearner, copyset.leader, op.add};
    }
    if (member->learner && op.promotes) return {Step::kPromote, copyset.leader, op.add};
  }
  if (op.remove != 0 && copyset.FindMember(op.remove) != nullptr && !LeavesTooFew(op, copyset)) {
    if (IsNeeded(op.remove, op, view)) return {Step::kRemove, 0, op.remove};
    if (copyset.leader != MetaserverOfReplica(op.remove)) return {Step::kRemove, copyset.leader, op.remove};
    // Transfer leadership first, because a leader does not remove itself.
    for (const Member& member : copyset.members) {
      if (!member.learner && !member.failed && member.replica != op.remove && view.IsOnline(member.replica))
        return {Step::kTransfer, copyset.leader, member.replica};
    }
    return {Step::kTransfer, 0, 0};
  }
  if (op.lead != 0 && op.lead != copyset.leader) {
    for (const Member& member : copyset.members) {
      if (!member.learner && MetaserverOfReplica(member.replica) == op.lead)
        return {Step::kTransfer, copyset.leader, member.replica};
    }
  }
  return {};
}

void Schedule::RemoveFinishedOperators(const ClusterView& view, SteadyTime now, std::vector<Notice>* events) {
  for (auto* until : {&paused_until_, &no_rebalance_until_})
    std::erase_if(*until, [&](const auto& entry) { return entry.second <= now; });
  for (auto it = operators_.begin(); it != operators_.end();) {
    const Operator& op = it->second;
    auto copyset = view.copysets.find(op.copyset);
    std::string reason;
    bool failed = false;
    if (copyset == view.copysets.end()) {
      reason = "the copyset was deleted";
    } else if (const Step step = NextStepOf(op, copyset->second, view).step; step == Step::kDone) {
      reason = "done";
    } else if (IsObsolete(op, copyset->second, view)) {
      reason = "the metaserver is back online";
    } else if (TargetIsOccupied(op, copyset->second)) {
      reason = "another replica has joined on that metaserver";
    } else if (op.lead != 0 && !view.IsOnline(ReplicaId(0, op.lead))) {
      reason = "the new leader's metaserver is silent";
    } else if (failed = TargetFailed(op, copyset->second, view); failed) {
      reason = "the new replica failed, or its metaserver is offline";
    } else if (failed = now >= op.deadline; failed) {
      reason = fmt::format("timed out at step '{}'", ToString(step));
      if (op.add != 0) too_slow_.emplace(op.copyset, MetaserverOfReplica(op.add));
    }
    if (reason.empty()) {
      ++it;
      continue;
    }
    if (op.by == Scheduler::kCopyset) no_rebalance_until_[op.copyset] = now + options_.rebalance_interval;
    if (op.by == Scheduler::kLeader && failed) PauseLeaderMoves(op.lead, now, events);
    if (op.by != Scheduler::kLeader && failed) paused_until_[op.copyset] = now + options_.retry_after;
    if (op.by == Scheduler::kLeader && reason == "done")
      moved_leaders_[op.copyset] = {op.lead, now + options_.leader_probation};
    ++(reason == "done" ? done_ : abandoned_)[static_cast<size_t>(op.by)];
    events->push_back({reason == "done"
                           ? Describe("finished a copyset change", op)
                           : FormatLogLine(Describe("abandoned a copyset change", op), {{"cause", reason}}),
                       failed, EventKind(op)});
    it = operators_.erase(it);
  }
}

void Schedule::CheckMovedLeaders(const ClusterView& view, SteadyTime now, std::vector<Notice>* events) {
  std::erase_if(leader_pauses_,
                [&](const auto& entry) { return now >= entry.second.end + options_.rebalance_interval; });
  std::erase_if(moved_leaders_, [&](const auto& entry) {
    const auto& [id, moved] = entry;
    const auto copyset = view.copysets.find(id);
    if (copyset == view.copysets.end() || operators_.contains(id) || now >= moved.probation_end) return true;
    if (copyset->second.leader == 0 || copyset->second.leader == moved.metaserver) return false;
    PauseLeaderMoves(moved.metaserver, now, events);
    return true;
  });
}

void Schedule::PauseLeaderMoves(uint32_t metaserver, SteadyTime now, std::vector<Notice>* events) {
  LeaderPause& pause = leader_pauses_[metaserver];
  if (now < pause.end) return;  // One incident usually costs several leaders.
  pause.length = std::min(std::max(2 * pause.length, options_.retry_after), options_.rebalance_interval);
  pause.end = now + pause.length;
  events->push_back(
      {FormatLogLine("a metaserver did not remain the leader, and gets no more leaders for a while",
                     {{"metaserver", metaserver}, {"pause", pause.length}}),
       true, "rebalance"});
}

bool Schedule::MayReceiveLeader(uint32_t metaserver, SteadyTime now) const {
  const auto pause = leader_pauses_.find(metaserver);
  return pause == leader_pauses_.end() || now >= pause->second.end;
}

std::vector<Notice> Schedule::Tick(const ClusterView& view, SteadyTime now,
                                   const std::function<uint32_t()>& generation) {
  std::vector<Notice> events;
  CheckMovedLeaders(view, now, &events);
  RemoveFinishedOperators(view, now, &events);
  Round round(*this, view, now, generation);
  round.Recover();
  round.CheckReplicaCounts();
  if (!round.is_recovering()) round.BalanceCopysets();
  round.BalanceLeaders();
  for (Operator& op : round.begun()) {
    events.push_back({Describe("started a copyset change", op), false, EventKind(op)});
  }
  return events;
}

}  // namespace curvefs::mds
