// The four schedulers.
#include "server/mds/schedule/schedule_round.h"

#include <algorithm>
#include <array>
#include <tuple>

#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "common/base/wording.h"

namespace curvefs::mds {

Round::Round(Schedule& schedule, const ClusterView& view, SteadyTime now,
             const std::function<uint32_t()>& generation)
    : schedule_(schedule), options_(schedule.options_), view_(view), now_(now), generation_(generation) {
  for (const auto& [id, metaserver] : view.metaservers) loads_[id].view = &metaserver;
  for (const auto& [id, copyset] : view.copysets) {
    for (const Member& member : copyset.members) {
      Load& load = loads_[MetaserverOfReplica(member.replica)];
      ++load.replicas;
      load.copysets.push_back(&copyset);
    }
    if (copyset.leader != 0) ++loads_[copyset.leader].leaders;
  }
  for (const auto& [id, op] : schedule.operators_) {
    ++in_progress_[static_cast<size_t>(op.by)];
    const CopysetView& copyset = view.copysets.at(id);
    if (op.add != 0) {
      Load& load = loads_[MetaserverOfReplica(op.add)];
      ++load.incoming;
      ++loads_[op.source].outgoing;
      if (!copyset.FindMember(op.add)) ++load.replicas;
    }
    if (op.remove != 0 && copyset.FindMember(op.remove)) --loads_[MetaserverOfReplica(op.remove)].replicas;
    if (op.lead != 0 && copyset.leader != op.lead) {
      ++loads_[op.lead].leaders;
      if (copyset.leader != 0) --loads_[copyset.leader].leaders;
    }
  }
  for (const auto& [id, load] : loads_) AddTarget(load);
}

void Round::AddTarget(const Load& load) {
  if (MayReceive(load)) targets_[load.view->pool][load.view->zone].emplace(load.replicas, load.view->id);
}
void Round::RemoveTarget(const Load& load) {
  if (MayReceive(load)) targets_[load.view->pool][load.view->zone].erase({load.replicas, load.view->id});
}
void Round::AdjustLoad(uint32_t metaserver, int replicas, int incoming) {
  Load& load = loads_[metaserver];
  RemoveTarget(load);
  load.replicas += static_cast<size_t>(replicas);
  load.incoming += static_cast<size_t>(incoming);
  AddTarget(load);
}

bool Round::MayReceive(const Load& load) const {
  return load.view != nullptr && load.view->health == Health::kOnline && load.view->stable &&
         !load.view->retired && !load.view->full &&
         (load.incoming < options_.max_per_metaserver || InjectedBug("unbounded_operators"));
}
bool Round::MaySend(uint32_t metaserver) const {
  auto found = loads_.find(metaserver);
  return found != loads_.end() && found->second.view != nullptr &&
         found->second.view->health == Health::kOnline &&
         (found->second.outgoing < options_.max_per_metaserver || InjectedBug("unbounded_operators"));
}
bool Round::MayStart(Scheduler by) const {
  return in_progress_[static_cast<size_t>(by)] < options_.max_operators[static_cast<size_t>(by)] ||
         InjectedBug("unbounded_operators");
}
bool Round::IsSchedulable(const CopysetView& copyset) const {
  return copyset.leader != 0 && !copyset.members.empty() && !schedule_.operators_.contains(copyset.id) &&
         !schedule_.paused_until_.contains(copyset.id);
}

std::optional<uint32_t> Round::TargetFor(const CopysetView& copyset, uint64_t without) const {
  auto pool = targets_.find(copyset.pool);
  if (pool == targets_.end()) return std::nullopt;
  std::set<uint32_t> zones;
  for (const Member& member : copyset.members) {
    auto host = view_.metaservers.find(MetaserverOfReplica(member.replica));
    if (member.replica != without && host != view_.metaservers.end()) zones.insert(host->second.zone);
  }
  std::optional<std::pair<size_t, uint32_t>> best, slow;
  for (const auto& [zone, metaservers] : pool->second) {
    if (zones.contains(zone)) continue;
    for (const auto& candidate : metaservers) {
      if (best && candidate >= *best) break;
      // Skip the metaserver of the replica that is being removed.
      if (without != 0 && candidate.second == MetaserverOfReplica(without)) continue;
      if (WasTooSlow(copyset, candidate.second)) {
        if (!slow || candidate < *slow) slow = candidate;
        continue;
      }
      best = candidate;
      break;
    }
  }
  if (!best) best = slow;
  return best ? std::optional(best->second) : std::nullopt;
}

bool Round::WasTooSlow(const CopysetView& copyset, uint32_t metaserver) const {
  return schedule_.too_slow_.contains({copyset.id, metaserver});
}

bool Round::Begin(Scheduler by, const CopysetView& copyset, uint32_t target, uint64_t remove, uint32_t lead,
                  std::string reason) {
  Operator op{.by = by, .remove = remove, .lead = lead, .reason = std::move(reason)};
  if (target != 0) {
    const uint32_t generation = generation_();
    if (generation == 0) return false;
    op.add = ReplicaId(generation, target);
  }
  AddOperator(std::move(op), copyset);
  return true;
}

void Round::AddOperator(Operator op, const CopysetView& copyset) {
  op.copyset = copyset.id;
  op.source = copyset.leader;
  op.begun = now_;
  op.deadline = now_ + (op.by == Scheduler::kLeader ? options_.transfer_timeout : options_.operator_timeout);
  op.min_voters = std::min(options_.replicas, copyset.voters()) - op.shrinks;
  if (op.add != 0) {
    AdjustLoad(MetaserverOfReplica(op.add), copyset.FindMember(op.add) ? 0 : 1, 1);
    ++loads_[op.source].outgoing;
  }
  if (op.remove != 0) AdjustLoad(MetaserverOfReplica(op.remove), -1, 0);
  if (op.lead != 0) {
    ++loads_[op.lead].leaders;
    --loads_[copyset.leader].leaders;
  }
  ++in_progress_[static_cast<size_t>(op.by)];
  begun_.push_back(op);
  schedule_.operators_.emplace(copyset.id, std::move(op));
}

void Round::Recover() {
  // Copysets that have lost the most replicas come first.
  std::vector<std::pair<size_t, std::pair<const CopysetView*, const Member*>>> lost;
  for (const auto& [id, copyset] : view_.copysets) {
    size_t count = 0;
    const Member* which = nullptr;
    bool offline = false;
    for (const Member& member : copyset.members) {
      const MetaserverView& host = view_.HostOf(member.replica);
      const bool gone = member.failed || host.health == Health::kOffline;
      if (member.learner || (!gone && !host.retired)) continue;
      ++count;
      if (which == nullptr || (gone && !offline)) which = &member;
      offline |= gone;
    }
    if (which != nullptr && IsSchedulable(copyset)) lost.push_back({2 * count + offline, {&copyset, which}});
  }
  std::ranges::stable_sort(lost, std::greater(), [](const auto& entry) { return entry.first; });
  for (const auto& [rank, what] : lost) {
    if (!MayStart(Scheduler::kRecover)) return;
    const auto& [copyset, member] = what;
    // The replica scheduler removes surplus voters.
    if (copyset->voters() > options_.replicas || !MaySend(copyset->leader)) continue;
    const MetaserverView& host = view_.HostOf(member->replica);
    const char* problem = host.id == 0                      ? "is not registered"
                          : host.health == Health::kOffline ? "is offline"
                          : member->failed                  ? "has a failed replica"
                                                            : "is retired";
    const std::string reason = fmt::format("metaserver {} {}", MetaserverOfReplica(member->replica), problem);
    // Use a learner that a previous MDS added, if it is suitable. Otherwise the replica scheduler removes it
    // first.
    const auto learner = std::ranges::find(copyset->members, true, &Member::learner);
    if (learner != copyset->members.end()) {
      if (CanPromote(*copyset, *learner, member->replica)) {
        AddOperator({.by = Scheduler::kRecover,
                     .add = learner->replica,
                     .remove = member->replica,
                     .reason = reason + "; promoting an existing learner"},
                    *copyset);
      }
      continue;
    }
    const auto target = TargetFor(*copyset, member->replica);
    if (target && !Begin(Scheduler::kRecover, *copyset, *target, member->replica, 0, reason)) return;
    // There is no other target, so remove the failed replica. It is then recreated on the same metaserver.
    if (!target && member->failed && copyset->voters() > 1)
      Begin(Scheduler::kRecover, *copyset, 0, member->replica, 0, reason);
    else if (!target && host.leaving && MayShrink(*copyset, member->replica))
      AddOperator({.by = Scheduler::kRecover, .remove = member->replica, .shrinks = true, .reason = reason},
                  *copyset);
  }
}

bool Round::MayShrink(const CopysetView& copyset, uint64_t without) const {
  std::set<uint32_t> zones;
  size_t working = 0;
  for (const Member& member : copyset.members) {
    if (member.replica == without) continue;
    zones.insert(ZoneOf(member));
    // A replica that was never created is marked as failed only after a delay.
    working += !member.failed && view_.IsOnline(member.replica) &&
               std::ranges::count(copyset.present, member.replica) > 0;
  }
  // A metaserver that is only down or new will take the replica later.
  return 2 * working > copyset.members.size() - 1 &&
         std::ranges::none_of(view_.metaservers, [&](const auto& entry) {
           const MetaserverView& other = entry.second;
           return other.pool == copyset.pool && !other.retired && !zones.contains(other.zone);
         });
}

bool Round::CanPromote(const CopysetView& copyset, const Member& learner, uint64_t without) const {
  if (learner.failed) return false;
  // It was destroyed as an orphan while the command that added it was in flight.
  if (std::ranges::find(copyset.present, learner.replica) == copyset.present.end()) return false;
  auto load = loads_.find(MetaserverOfReplica(learner.replica));
  if (load == loads_.end() || load->second.view == nullptr || load->second.view->retired ||
      load->second.view->health != Health::kOnline || load->second.incoming >= options_.max_per_metaserver)
    return false;
  if (WasTooSlow(copyset, MetaserverOfReplica(learner.replica))) {
    CopysetView others = copyset;
    std::erase_if(others.members, [&](const Member& m) { return m.replica == learner.replica; });
    const auto target = TargetFor(others, without);
    if (target && !WasTooSlow(copyset, *target)) return false;
  }
  return std::ranges::none_of(copyset.members, [&](const Member& other) {
    return other.replica != learner.replica && other.replica != without &&
           view_.HostOf(other.replica).id != 0 && ZoneOf(other) == ZoneOf(learner);
  });
}

const Member* Round::FindZoneDuplicate(const CopysetView& copyset) const {
  // There are only a few members, so compare all pairs.
  std::array<uint32_t, 8> zones{};
  const size_t n = std::min(copyset.members.size(), zones.size());
  for (size_t i = 0; i < n; ++i) {
    zones[i] = ZoneOf(copyset.members[i]);
    if (zones[i] != 0 && std::find(zones.begin(), zones.begin() + i, zones[i]) != zones.begin() + i)
      return &copyset.members[i];
  }
  return nullptr;
}

void Round::GrowFromOneVoter(const CopysetView& copyset) {
  const Member* newest = nullptr;
  bool all_online = true;
  for (const Member& member : copyset.members) {
    if (!member.learner) continue;
    const MetaserverView& host = view_.HostOf(member.replica);
    const bool online = host.health == Health::kOnline;
    const bool missing =
        online && std::ranges::find(copyset.present, member.replica) == copyset.present.end();
    if (member.failed || missing || host.retired || host.health == Health::kOffline ||
        std::ranges::count(copyset.members, host.zone, [&](const Member& m) { return ZoneOf(m); }) > 1) {
      Begin(Scheduler::kReplica, copyset, 0, member.replica, 0,
            "removing a learner that cannot become a voter");
      return;
    }
    all_online &= online;
    if (newest == nullptr || member.replica > newest->replica) newest = &member;
  }
  if (!MaySend(copyset.leader)) return;
  if (copyset.members.size() >= options_.replicas) {
    // The newest learner is the last to catch up, so the others can follow it at once.
    if (all_online && CanPromote(copyset, *newest, 0))
      AddOperator({.by = Scheduler::kReplica, .add = newest->replica, .reason = "there is only 1 voter"},
                  copyset);
    return;
  }
  const auto target = TargetFor(copyset, 0);
  const uint32_t generation = target ? generation_() : 0;
  if (generation == 0) return;
  AddOperator({.by = Scheduler::kReplica,
               .add = ReplicaId(generation, *target),
               .promotes = false,
               .reason = "there is only 1 voter, and another zone can hold a learner"},
              copyset);
}

void Round::CheckReplicaCounts() {
  for (const auto& [id, copyset] : view_.copysets) {
    if (!MayStart(Scheduler::kReplica)) return;
    if (!IsSchedulable(copyset)) continue;
    const size_t voters = copyset.voters();
    if (voters == 1 && options_.replicas > 1) {
      GrowFromOneVoter(copyset);
      continue;
    }
    auto learner = std::ranges::find(copyset.members, true, &Member::learner);
    if (learner != copyset.members.end()) {
      // The learner's operator was abandoned or lost in a failover. Promote it if a voter is missing.
      if (voters < options_.replicas && CanPromote(copyset, *learner, 0) && MaySend(copyset.leader)) {
        AddOperator({.by = Scheduler::kReplica,
                     .add = learner->replica,
                     .reason = "promoting a leftover learner because the copyset has only " +
                               CountOf(voters, "voter")},
                    copyset);
      } else {
        Begin(Scheduler::kReplica, copyset, 0, learner->replica, 0, "removing a leftover learner");
      }
      continue;
    }
    if (voters > options_.replicas) {
      // Prefer to remove a voter that is offline, retired, in a shared zone, or on the busiest metaserver, in
      // that order. Avoid the leader.
      const Member* duplicate = FindZoneDuplicate(copyset);
      const uint32_t crowded = duplicate == nullptr ? 0 : ZoneOf(*duplicate);
      const Member& worst = *std::ranges::max_element(copyset.members, {}, [&](const Member& member) {
        const uint32_t at = MetaserverOfReplica(member.replica);
        const MetaserverView& host = view_.HostOf(member.replica);
        return std::tuple{member.failed || host.health == Health::kOffline,
                          host.health != Health::kOnline,
                          host.retired,
                          crowded != 0 && ZoneOf(member) == crowded,
                          loads_[at].replicas,
                          at != copyset.leader};
      });
      Begin(Scheduler::kReplica, copyset, 0, worst.replica, 0, "the copyset has " + CountOf(voters, "voter"));
    } else if (voters < options_.replicas) {
      const auto target = MaySend(copyset.leader) ? TargetFor(copyset, 0) : std::nullopt;
      if (target && !Begin(Scheduler::kReplica, copyset, *target, 0, 0,
                           "the copyset has only " + CountOf(voters, "voter")))
        return;
    } else {
      const Member* duplicate = FindZoneDuplicate(copyset);
      if (duplicate == nullptr || !MaySend(copyset.leader)) continue;
      const auto target = TargetFor(copyset, duplicate->replica);
      if (target && !Begin(Scheduler::kReplica, copyset, *target, duplicate->replica, 0,
                           "two replicas are in one zone"))
        return;
    }
  }
}

size_t Round::Tolerance(size_t total, size_t metaservers) const {
  if (InjectedBug("no_balance_tolerance")) return 0;
  const auto relative = static_cast<size_t>(options_.relative_tolerance * static_cast<double>(total) /
                                            static_cast<double>(std::max<size_t>(metaservers, 1)));
  return std::max({options_.tolerance, relative, size_t{2}});
}

void Round::BalanceCopysets() {
  std::map<uint32_t, std::vector<uint32_t>> pools;
  std::map<uint32_t, size_t> totals;
  for (const auto& [id, load] : loads_) {
    if (load.view == nullptr || load.view->health != Health::kOnline) continue;
    pools[load.view->pool].push_back(id);
    totals[load.view->pool] += load.replicas;
  }
  for (auto& [pool, metaservers] : pools) {
    const size_t tolerance = Tolerance(totals[pool], metaservers.size());
    std::ranges::sort(metaservers, std::greater(),
                      [&](uint32_t id) { return std::pair{loads_[id].replicas, id}; });
    size_t least = SIZE_MAX;
    for (const auto& [zone, candidates] : targets_[pool]) {
      if (!candidates.empty()) least = std::min(least, candidates.begin()->first);
    }
    for (uint32_t source : metaservers) {
      if (least == SIZE_MAX || loads_[source].replicas <= least + tolerance) break;
      // Move replicas to the least loaded metaservers. Use other targets only if zone constraints exclude
      // those, because such a replica would have to move again.
      bool near = false;
      for (const bool anywhere : {false, true}) {
        if (anywhere && near) break;
        for (const CopysetView* copyset : loads_[source].copysets) {
          if (!MayStart(Scheduler::kCopyset)) return;
          if (loads_[source].replicas <= least + tolerance) break;
          if (!IsSchedulable(*copyset) || schedule_.no_rebalance_until_.contains(copyset->id) ||
              copyset->members.size() != options_.replicas || copyset->voters() != options_.replicas)
            continue;
          auto from = std::ranges::find_if(copyset->members, [&](const Member& member) {
            return MetaserverOfReplica(member.replica) == source;
          });
          const auto target = TargetFor(*copyset, from->replica);
          if (!target) continue;
          const size_t target_replicas = loads_[*target].replicas;
          near |= target_replicas <= least + 1;
          if ((!anywhere && target_replicas > least + 1) ||
              loads_[source].replicas <= target_replicas + tolerance || !MaySend(copyset->leader))
            continue;
          if (!Begin(Scheduler::kCopyset, *copyset, *target, from->replica, 0,
                     fmt::format("metaserver {} has {} and metaserver {} has {}", source,
                                 CountOf(loads_[source].replicas, "replica"), *target, target_replicas)))
            return;
        }
      }
    }
  }
}

void Round::BalanceLeaders() {
  size_t total = 0;
  size_t least = SIZE_MAX;
  std::vector<uint32_t> metaservers;
  for (const auto& [id, load] : loads_) {
    if (load.view == nullptr || load.view->health != Health::kOnline) continue;
    metaservers.push_back(id);
    total += load.leaders;
    if (load.view->stable && load.replicas > 0) least = std::min(least, load.leaders);
  }
  const size_t tolerance = Tolerance(total, metaservers.size());
  std::ranges::sort(metaservers, std::greater(),
                    [&](uint32_t id) { return std::pair{loads_[id].leaders, id}; });
  for (uint32_t source : metaservers) {
    if (least == SIZE_MAX || loads_[source].leaders <= least + tolerance) return;
    for (const CopysetView* copyset : loads_[source].copysets) {
      if (!MayStart(Scheduler::kLeader)) return;
      if (copyset->leader != source || !IsSchedulable(*copyset)) continue;
      uint32_t target = 0;
      for (const Member& member : copyset->members) {
        const uint32_t id = MetaserverOfReplica(member.replica);
        const Load& load = loads_[id];
        if (member.learner || member.failed || id == source || load.view == nullptr || !load.view->stable ||
            load.view->health != Health::kOnline || !schedule_.MayReceiveLeader(id, now_))
          continue;
        if (target == 0 || load.leaders < loads_[target].leaders) target = id;
      }
      if (target == 0 || loads_[source].leaders <= loads_[target].leaders + tolerance) continue;
      Begin(Scheduler::kLeader, *copyset, 0, 0, target,
            fmt::format("metaserver {} has {} and metaserver {} has {}", source,
                        CountOf(loads_[source].leaders, "leader"), target, loads_[target].leaders));
    }
  }
}

}  // namespace curvefs::mds
