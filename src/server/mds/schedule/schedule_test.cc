// Runs the schedulers on simulated clusters of up to 1,000 metaservers and 10,000 copysets. They must
// converge, move no more than necessary, and respect their limits and the zones at every step.
#include "server/mds/schedule/schedule.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <array>
#include <cstdio>
#include <memory>
#include <random>
#include <set>
#include <utility>

#include "common/base/injected_bug.h"

namespace curvefs::mds {
namespace {

using namespace std::chrono_literals;

constexpr Duration kTick = 5s;  // The interval at which all metaservers send heartbeats.
constexpr Duration kUnstable = 20s, kOffline = 600s, kStableAfter = 60s;

// A simulated cluster that elects leaders and performs at most one step of each operator per tick.
class SimulatedCluster {
 public:
  SimulatedCluster(uint32_t zones, uint32_t each, uint32_t copysets, ScheduleOptions options = {},
                   uint64_t seed = 1)
      : random_(seed), options_(options), schedule_(std::make_unique<Schedule>(options)) {
    for (uint32_t z = 1; z <= zones; ++z)
      for (uint32_t i = 0; i < each; ++i) AddMetaserver(z, true);
    for (uint32_t id = 1; id <= copysets; ++id) {
      CopysetView copyset{.id = id, .pool = 1};
      while (copyset.members.size() < 3) {
        const uint32_t at = 1 + static_cast<uint32_t>(random_() % (zones * each));
        if (std::ranges::any_of(copyset.members, [&](const Member& m) {
              return ZoneOf(MetaserverOfReplica(m.replica)) == ZoneOf(at);
            }))
          continue;
        copyset.members.push_back({ReplicaId(0, at), false});
        copyset.present.push_back(ReplicaId(0, at));
      }
      copyset.leader = MetaserverOfReplica(copyset.members[random_() % 3].replica);
      view.copysets[id] = copyset;
    }
  }

  uint32_t AddMetaserver(uint32_t zone, bool stable) {
    const auto id = static_cast<uint32_t>(view.metaservers.size() + 1);
    view.metaservers[id] = {id, zone, 1, Health::kOnline, stable, false, false};
    heartbeats_[id] = back_[id] = now_;
    return id;
  }
  uint32_t ZoneOf(uint32_t metaserver) const { return view.metaservers.at(metaserver).zone; }
  void Kill(uint32_t id) { dead_.insert(id); }
  void Revive(uint32_t id) { dead_.erase(id); }
  // Simulates an MDS failover, which loses all operators.
  void FailOver() {
    Count();
    schedule_ = std::make_unique<Schedule>(options_);
    std::ranges::fill(counted_, 0);
  }

  void Tick() {
    now_ += kTick;
    for (auto& [id, metaserver] : view.metaservers) {
      if (!dead_.contains(id)) {
        if (metaserver.health != Health::kOnline) back_[id] = now_;
        heartbeats_[id] = now_;
      }
      const Duration silent = now_ - heartbeats_[id];
      metaserver.health = silent >= kOffline    ? Health::kOffline
                          : silent >= kUnstable ? Health::kUnstable
                                                : Health::kOnline;
      if (metaserver.health != Health::kOnline) metaserver.stable = false;
      if (metaserver.health == Health::kOnline && now_ - back_[id] >= kStableAfter) metaserver.stable = true;
    }
    for (auto& [id, copyset] : view.copysets) Elect(copyset);
    for (const Notice& event : schedule_->Tick(view, now_, [this] { return ++generation_; }))
      events.push_back(event.text);
    Check();
    for (const auto& [id, op] : schedule_->operators()) Do(op);
  }
  // Runs until no operator has been active for a while. Returns false if that takes longer than `timeout`.
  bool RunUntilStable(Duration timeout = 6h) {
    const SteadyTime end = now_ + timeout;
    SteadyTime busy = now_;
    while (now_ < end) {
      Tick();
      if (!schedule_->operators().empty()) busy = now_;
      if (now_ - busy > kOffline + kStableAfter + 1min) return true;
    }
    return false;
  }
  // Returns the number of moves since the last call.
  std::array<size_t, kSchedulers> Moves() {
    Count();
    auto moves = std::exchange(moves_, {});
    left_.clear();
    return moves;
  }
  struct Spread {
    size_t min = SIZE_MAX, max = 0;
  };
  // Counts only online metaservers.
  Spread Replicas() const {
    std::map<uint32_t, size_t> n;
    for (const auto& [id, copyset] : view.copysets)
      for (const Member& m : copyset.members) ++n[MetaserverOfReplica(m.replica)];
    return Of(n);
  }
  Spread Leaders() const {
    std::map<uint32_t, size_t> n;
    for (const auto& [id, copyset] : view.copysets) ++n[copyset.leader];
    return Of(n);
  }
  // Counts only copysets that have a majority, because the others cannot be repaired.
  size_t ReplicasOnDead() const {
    size_t n = 0;
    for (const auto& [id, copyset] : view.copysets)
      if (HasMajority(copyset))
        for (const Member& m : copyset.members) n += dead_.contains(MetaserverOfReplica(m.replica));
    return n;
  }
  size_t in_progress() const { return schedule_->operators().size(); }
  SteadyTime now() const { return now_; }

  ClusterView view;
  std::vector<std::string> events;
  std::vector<std::string> faults;  // Violated invariants.
  size_t peak_operators = 0;

 private:
  Spread Of(std::map<uint32_t, size_t>& n) const {
    Spread spread;
    for (const auto& [id, metaserver] : view.metaservers) {
      if (metaserver.health != Health::kOnline) continue;
      spread.min = std::min(spread.min, n[id]);
      spread.max = std::max(spread.max, n[id]);
    }
    return spread;
  }
  bool Alive(uint64_t replica) const { return !dead_.contains(MetaserverOfReplica(replica)); }
  bool HasMajority(const CopysetView& copyset) const {
    size_t voters = 0, alive = 0;
    for (const Member& m : copyset.members) {
      voters += !m.learner;
      alive += !m.learner && Alive(m.replica);
    }
    return alive * 2 > voters;
  }
  void Elect(CopysetView& copyset) {
    if (copyset.leader != 0 && !dead_.contains(copyset.leader) && HasMajority(copyset)) return;
    copyset.leader = 0;
    if (!HasMajority(copyset)) return;
    std::vector<uint32_t> candidates;
    for (const Member& m : copyset.members)
      if (!m.learner && Alive(m.replica)) candidates.push_back(MetaserverOfReplica(m.replica));
    copyset.leader = candidates[random_() % candidates.size()];
  }
  void Do(const Operator& op) {
    CopysetView& copyset = view.copysets.at(op.copyset);
    const NextStep next = NextStepOf(op, copyset, view);
    if (next.at == 0 || dead_.contains(next.at) || random_() % 4 == 0)
      return;  // The command is lost or delayed.
    if (next.step == Step::kCreate) return copyset.present.push_back(next.replica);
    if (next.at != copyset.leader || !HasMajority(copyset)) return;
    auto member = std::ranges::find(copyset.members, next.replica, &Member::replica);
    switch (next.step) {
      case Step::kAddLearner:
        copyset.members.push_back({next.replica, true});
        break;
      case Step::kPromote:
        if (!Alive(next.replica) || random_() % 4 != 0) return;  // not yet caught up
        member->learner = false;
        if (left_[copyset.id].contains(MetaserverOfReplica(next.replica)))
          faults.push_back("copyset " + std::to_string(copyset.id) +
                           " moved back to a metaserver that it had left");
        break;
      case Step::kTransfer:
        if (Alive(next.replica)) copyset.leader = MetaserverOfReplica(next.replica);
        break;
      case Step::kRemove:
        if (copyset.leader == MetaserverOfReplica(next.replica)) faults.push_back("a leader removed itself");
        if (Alive(next.replica)) left_[copyset.id].insert(MetaserverOfReplica(next.replica));
        std::erase(copyset.present, next.replica);
        copyset.members.erase(member);
        break;
      case Step::kCreate:
      case Step::kDone:
        break;
    }
    if (!HasMajority(copyset))
      faults.push_back("a step cost copyset " + std::to_string(op.copyset) + " its majority");
  }
  void Check() {
    size_t by[kSchedulers] = {};
    std::map<uint32_t, size_t> incoming;
    for (const auto& [id, op] : schedule_->operators()) {
      ++by[static_cast<size_t>(op.by)];
      if (op.add != 0) ++incoming[MetaserverOfReplica(op.add)];
      if (op.reason.empty()) faults.push_back("an operator without a reason");
    }
    for (size_t i = 0; i < kSchedulers; ++i)
      if (by[i] > ScheduleOptions().max_operators[i])
        faults.push_back("a scheduler exceeded its operator limit");
    for (const auto& [id, n] : incoming)
      if (n > ScheduleOptions().max_per_metaserver)
        faults.push_back("a metaserver exceeded its limit of incoming replicas");
    peak_operators = std::max(peak_operators, schedule_->operators().size());
    for (const auto& [id, copyset] : view.copysets) {
      if (copyset.members.size() == 3 && !touched_.contains(id)) continue;  // Unchanged.
      if (copyset.members.size() > 4) faults.push_back("a copyset has more than four members");
      auto op = schedule_->operators().find(id);
      std::set<uint32_t> zones;
      size_t stable = 0;
      for (const Member& m : copyset.members) {
        // A replica may share a zone with the one that it replaces.
        if (m.learner || copyset.members.size() > 3 ||
            (op != schedule_->operators().end() && op->second.remove == m.replica))
          continue;
        ++stable;
        zones.insert(ZoneOf(MetaserverOfReplica(m.replica)));
      }
      if (zones.size() != stable)
        faults.push_back("copyset " + std::to_string(id) + " has two replicas in one zone");
    }
    touched_.clear();
    for (const auto& [id, op] : schedule_->operators()) touched_.insert(id);
  }
  void Count() {
    for (size_t i = 0; i < kSchedulers; ++i) {
      const size_t done = schedule_->done(static_cast<Scheduler>(i));
      moves_[i] += done - std::exchange(counted_[i], done);
    }
  }

  std::mt19937_64 random_;
  const ScheduleOptions options_;
  std::unique_ptr<Schedule> schedule_;
  SteadyTime now_{};
  uint32_t generation_ = 0;
  std::map<uint32_t, SteadyTime> heartbeats_, back_;
  std::set<uint32_t> dead_, touched_;
  std::map<uint32_t, std::set<uint32_t>> left_;  // By copyset: live metaservers that lost its replica.
  std::array<size_t, kSchedulers> moves_{};
  size_t counted_[kSchedulers] = {};
};

size_t Of(const std::array<size_t, kSchedulers>& moves, Scheduler by) {
  return moves[static_cast<size_t>(by)];
}
std::string First(const SimulatedCluster& w) {
  return w.faults.empty() ? "" : w.faults.front() + " (of " + std::to_string(w.faults.size()) + ")";
}
// Prints a summary of one phase and returns its moves.
std::array<size_t, kSchedulers> Report(SimulatedCluster& w, const char* what, SteadyTime since) {
  const auto moves = w.Moves();
  const auto replicas = w.Replicas(), leaders = w.Leaders();
  std::printf(
      "%-34s %4lld min  moved: recover %zu, replica %zu, copyset %zu, leader %zu;  replicas %zu-%zu, leaders "
      "%zu-%zu\n",
      what, static_cast<long long>((w.now() - since) / 1min), moves[0], moves[1], moves[2], moves[3],
      replicas.min, replicas.max, leaders.min, leaders.max);
  return moves;
}

TEST(Schedule, ConvergesWithAThousandMetaservers) {
  SimulatedCluster w(10, 100, 10'000);
  SteadyTime since = w.now();
  ASSERT_TRUE(w.RunUntilStable(48h));
  auto moves = Report(w, "from a random placement", since);
  EXPECT_EQ(First(w), "");
  EXPECT_LE(w.Replicas().max - w.Replicas().min, 3u);
  EXPECT_LE(w.Leaders().max - w.Leaders().min, 4u);
  // Random loads differ from their mean by 4.4 on average (0.8 σ), half of them above it.
  EXPECT_LE(Of(moves, Scheduler::kCopyset), 3'000u);

  // A balanced cluster needs no moves.
  since = w.now();
  for (int i = 0; i < 100; ++i) w.Tick();
  moves = Report(w, "nothing happens", since);
  EXPECT_EQ(moves, (std::array<size_t, kSchedulers>{}));

  // An outage shorter than the offline time moves no replica.
  since = w.now();
  for (uint32_t id = 1; id <= 50; ++id) w.Kill(id);
  for (int i = 0; i < 60; ++i) w.Tick();
  for (uint32_t id = 1; id <= 50; ++id) w.Revive(id);
  ASSERT_TRUE(w.RunUntilStable());
  moves = Report(w, "50 down for five minutes", since);
  EXPECT_EQ(Of(moves, Scheduler::kRecover) + Of(moves, Scheduler::kReplica) + Of(moves, Scheduler::kCopyset),
            0u);

  since = w.now();
  for (uint32_t id = 1; id <= 20; ++id) w.Kill(id * 37);
  for (int i = 0; i < 5; ++i) w.Tick();
  const size_t lost = w.ReplicasOnDead();
  ASSERT_TRUE(w.RunUntilStable());
  moves = Report(w, "20 lost permanently", since);
  EXPECT_EQ(w.ReplicasOnDead(), 0u);
  EXPECT_EQ(Of(moves, Scheduler::kRecover), lost);
  EXPECT_LE(Of(moves, Scheduler::kCopyset), lost / 2);

  // A whole zone fails, and the MDS fails over during the recovery.
  since = w.now();
  for (const auto& [id, metaserver] : w.view.metaservers)
    if (metaserver.zone == 4) w.Kill(id);
  for (int i = 0; i < 140; ++i) w.Tick();
  EXPECT_GT(w.in_progress(), 0u);
  const size_t left = w.ReplicasOnDead();
  w.FailOver();
  ASSERT_TRUE(w.RunUntilStable());
  moves = Report(w, "a zone lost, with an MDS failover", since);
  EXPECT_EQ(w.ReplicasOnDead(), 0u);
  EXPECT_GE(Of(moves, Scheduler::kRecover) + 200, left);

  // It comes back, empty.
  since = w.now();
  for (const auto& [id, metaserver] : w.view.metaservers)
    if (metaserver.zone == 4) w.Revive(id);
  ASSERT_TRUE(w.RunUntilStable());
  moves = Report(w, "the zone is back", since);
  EXPECT_LE(Of(moves, Scheduler::kCopyset), 3'500u) << "about a tenth of all replicas";
  EXPECT_LE(w.Replicas().max - w.Replicas().min, 3u);

  since = w.now();
  for (uint32_t i = 0; i < 50; ++i) w.AddMetaserver(1 + i % 10, false);
  ASSERT_TRUE(w.RunUntilStable());
  moves = Report(w, "50 metaservers added", since);
  EXPECT_LE(Of(moves, Scheduler::kCopyset), 1'800u) << "a twentieth of all replicas";
  EXPECT_EQ(First(w), "");
  EXPECT_GT(w.peak_operators, 32u);
}

TEST(Schedule, KeepsReplicaInItsZoneWhenThereAreOnlyThree) {
  SimulatedCluster w(3, 5, 200);
  ASSERT_TRUE(w.RunUntilStable());
  w.Moves();
  // Replicas of one metaserver move within its zone. If the whole zone fails, nothing can move.
  w.Kill(1);
  ASSERT_TRUE(w.RunUntilStable());
  EXPECT_EQ(w.ReplicasOnDead(), 0u);
  w.Moves();
  for (uint32_t id = 2; id <= 5; ++id) w.Kill(id);
  ASSERT_TRUE(w.RunUntilStable());
  EXPECT_EQ(w.ReplicasOnDead(), 200u);
  EXPECT_EQ(Of(w.Moves(), Scheduler::kRecover), 0u);
  EXPECT_EQ(First(w), "");
}

TEST(Schedule, CancelsRecoveryWhenMetaserverReturns) {
  SimulatedCluster w(4, 2, 1);
  const uint64_t gone = w.view.copysets[1].members[0].replica;
  const uint32_t at = MetaserverOfReplica(gone);
  w.Kill(at);
  std::set<uint32_t> all;
  for (const auto& [id, m] : w.view.metaservers) all.insert(id);
  for (int i = 0; i < 1000 && w.in_progress() == 0; ++i) w.Tick();
  ASSERT_EQ(w.in_progress(), 1u);
  w.Revive(at);
  w.Tick();
  EXPECT_EQ(w.in_progress(), 0u) << "the recovery is obsolete";
  EXPECT_EQ(w.view.copysets[1].members[0].replica, gone);
  EXPECT_NE(w.events.back().find("is back"), std::string::npos) << w.events.back();
}

// The replica's state is damaged, but its metaserver is alive.
TEST(Schedule, ReplacesFailedReplica) {
  for (const uint32_t each : {2u, 1u}) {  // On another metaserver of the zone, or in place if there is none.
    SCOPED_TRACE(each);
    SimulatedCluster w(3, each, 1);
    Member& member = w.view.copysets[1].members[0];
    const uint64_t failed = member.replica;
    member.failed = true;
    ASSERT_TRUE(w.RunUntilStable());
    const auto& members = w.view.copysets[1].members;
    EXPECT_EQ(members.size(), 3u);
    EXPECT_EQ(std::ranges::count(members, failed, &Member::replica), 0);
    EXPECT_EQ(std::ranges::count(members, MetaserverOfReplica(failed),
                                 [](const Member& m) { return MetaserverOfReplica(m.replica); }),
              each == 1 ? 1 : 0);
  }
}

TEST(Schedule, CompletesChangesOfPreviousMds) {
  SimulatedCluster w(4, 2, 3);
  auto member = [&](uint32_t copyset, bool learner) {
    auto& c = w.view.copysets[copyset];
    std::set<uint32_t> zones;
    for (const Member& m : c.members) zones.insert(w.ZoneOf(MetaserverOfReplica(m.replica)));
    for (const auto& [id, m] : w.view.metaservers) {
      if (zones.contains(m.zone)) continue;
      c.members.push_back({ReplicaId(900, id), learner});
      return c.present.push_back(ReplicaId(900, id));
    }
  };
  member(1, true);   // a learner, and enough voters
  member(2, false);  // four voters
  auto& c = w.view.copysets[3];
  std::erase_if(c.members, [&, n = 0](const Member& m) mutable {
    return MetaserverOfReplica(m.replica) != c.leader && n++ == 0;
  });
  member(3, true);  // a learner that is needed
  const uint64_t needed = c.members.back().replica;
  ASSERT_TRUE(w.RunUntilStable());
  for (const auto& [id, copyset] : w.view.copysets) {
    EXPECT_EQ(copyset.members.size(), 3u) << id;
    for (const Member& m : copyset.members) EXPECT_FALSE(m.learner) << id;
  }
  EXPECT_EQ(std::ranges::count(c.members, needed, &Member::replica), 1);
}

TEST(Schedule, CancelsLeaderTransferToSilentMetaserver) {
  Schedule schedule({});
  ClusterView view;
  for (uint32_t id = 1; id <= 3; ++id)
    view.metaservers[id] = {id, id, 1, Health::kOnline, true, false, false};
  for (uint32_t id = 1; id <= 3; ++id)
    view.copysets[id] = {id, 1, {{1, false}, {2, false}, {3, false}}, 1, {1, 2, 3}};
  schedule.Tick(view, {}, [] { return 1; });
  ASSERT_EQ(schedule.operators().size(), 1u);
  const uint32_t silent = schedule.operators().begin()->second.lead;
  view.metaservers.at(silent).health = Health::kUnstable;
  schedule.Tick(view, {}, [] { return 1; });
  for (const auto& [id, op] : schedule.operators()) EXPECT_NE(op.lead, silent);
}

// An overloaded metaserver still sends heartbeats, but loses its leaders in elections, or never wins them.
TEST(Schedule, BacksOffFromMetaserverThatDoesNotRemainLeader) {
  for (const bool seen_as_leader : {true, false}) {
    Schedule schedule({});
    ClusterView view;
    for (uint32_t id = 1; id <= 3; ++id)
      view.metaservers[id] = {id, id, 1, Health::kOnline, true, false, false};
    for (uint32_t id = 1; id <= 12; ++id)
      view.copysets[id] = {id, 1, {{1, false}, {2, false}, {3, false}}, 1 + id % 2, {1, 2, 3}};
    SteadyTime now;
    const auto count_transfers = [&](Duration time, bool overloaded) {
      int transfers = 0;
      for (const SteadyTime end = now + time; now < end; now += kTick) {
        schedule.Tick(view, now, [] { return 1; });
        for (auto& [id, copyset] : view.copysets) {
          if (overloaded && copyset.leader == 3) copyset.leader = 1 + id % 2;
        }
        for (const auto& [id, op] : schedule.operators()) {
          ++transfers;
          if (seen_as_leader || !overloaded) view.copysets.at(id).leader = op.lead;
        }
      }
      return transfers;
    };
    EXPECT_LE(count_transfers(1h, true), seen_as_leader ? 25 : 150);
    count_transfers(2h, false);
    EXPECT_GE(std::ranges::count(view.copysets, 3u, [](const auto& c) { return c.second.leader; }), 3);
  }
}

TEST(Schedule, ContinuesGrowthWhenLearnerOfEarlierOperatorJoinsAtTheTarget) {
  Schedule schedule({});
  ClusterView view;
  for (uint32_t id = 1; id <= 3; ++id)
    view.metaservers[id] = {id, id, 1, Health::kOnline, true, false, false};
  CopysetView& copyset = view.copysets[7] = {7, 1, {{1, false}}, 1, {1}};
  const auto next_target = [&] {
    schedule.Tick(view, {}, [] { return 2; });
    return MetaserverOfReplica(schedule.operators().at(7).add);
  };
  const uint32_t target = next_target();
  copyset.members.push_back({ReplicaId(1, target), true});
  copyset.present.push_back(ReplicaId(1, target));
  EXPECT_NE(next_target(), target);
}

TEST(Schedule, DoesNotShrinkToAVoterThatWasNeverCreated) {
  Schedule schedule({});
  ClusterView view;
  for (uint32_t id = 1; id <= 3; ++id)
    view.metaservers[id] = {id, id, 1, Health::kOnline, true, false, false};
  view.metaservers[3].retired = view.metaservers[3].leaving = true;
  view.copysets[7] = {.id = 7, .pool = 1, .members = {{1}, {2}, {3}}, .leader = 2, .present = {2, 3}};
  schedule.Tick(view, {}, [] { return 2; });
  EXPECT_FALSE(schedule.operators().contains(7));
  view.copysets[7].present.push_back(1);
  schedule.Tick(view, {}, [] { return 2; });
  ASSERT_TRUE(schedule.operators().contains(7));
  EXPECT_EQ(schedule.operators().at(7).remove, 3u);
}

TEST(Schedule, AbandonsOperatorAfterTimeoutAndRetriesLater) {
  ScheduleOptions options;
  Schedule schedule(options);
  ClusterView view;
  for (uint32_t id = 1; id <= 4; ++id)
    view.metaservers[id] = {id, id, 1, Health::kOnline, true, false, false};
  view.metaservers[1].health = Health::kOffline;
  view.copysets[7] = {7, 1, {{1, false}, {2, false}, {3, false}}, 2, {2, 3}};
  SteadyTime now{};
  uint32_t generation = 0;
  auto tick = [&] { return schedule.Tick(view, now, [&] { return ++generation; }); };
  tick();
  ASSERT_EQ(schedule.operators().size(), 1u);
  const Operator op = schedule.operators().begin()->second;
  EXPECT_EQ(op.add, ReplicaId(1, 4));
  EXPECT_EQ(op.reason, "metaserver 1 is offline");
  EXPECT_EQ(NextStepOf(op, view.copysets[7], view).step, Step::kCreate);
  EXPECT_EQ(NextStepOf(op, view.copysets[7], view).at, 4u);
  now += options.operator_timeout;
  const auto events = tick();
  ASSERT_EQ(events.size(), 1u);
  EXPECT_TRUE(events[0].warning);
  EXPECT_NE(events[0].text.find("timed out at step 'create'"), std::string::npos);
  EXPECT_TRUE(schedule.operators().empty());
  now += options.retry_after;
  tick();
  ASSERT_EQ(schedule.operators().size(), 1u);
  EXPECT_EQ(schedule.operators().begin()->second.add, ReplicaId(2, 4)) << "the retry uses a new replica id";
}

// During balancing, the new replica's metaserver dies before the old replica has been removed.
TEST(Schedule, KeepsHealthyReplicaUntilReplacementIsOnline) {
  ClusterView view;
  for (uint32_t id = 1; id <= 4; ++id)
    view.metaservers[id] = {id, id, 1, Health::kOnline, true, false, false};
  const CopysetView copyset{7, 1, {{1, false}, {2, false}, {3, false}, {4, false}}, 2, {1, 2, 3, 4}};
  const Operator op{.copyset = 7, .by = Scheduler::kCopyset, .add = 4, .remove = 1};
  EXPECT_EQ(NextStepOf(op, copyset, view).at, 2u);
  EXPECT_EQ(NextStepOf(op, copyset, view).step, Step::kRemove);
  view.metaservers[4].health = Health::kUnstable;
  EXPECT_EQ(NextStepOf(op, copyset, view).at, 0u) << "no metaserver is asked to remove it";
  view.metaservers[1].health = Health::kOffline;
  EXPECT_EQ(NextStepOf(op, copyset, view).at, 2u) << "an offline replica need not be retained";
}

// The first target may be unable to accept the replica, for example because it uses another storage engine.
TEST(Schedule, PrefersAnotherTargetAfterTimeout) {
  Schedule schedule({});
  ClusterView view;
  for (uint32_t id = 1; id <= 5; ++id)
    view.metaservers[id] = {
        .id = id, .zone = std::min(id, 3u), .pool = 1, .health = Health::kOnline, .stable = true};
  view.metaservers[3].health = Health::kOffline;
  view.copysets[1] = {.id = 1, .pool = 1, .members = {{1, false}, {2, false}, {3, false}}, .leader = 1};
  SteadyTime now{1000h};
  uint32_t generation = 0;
  std::set<uint32_t> targets;
  CopysetView& copyset = view.copysets[1];
  for (int i = 0; i < 200; ++i, now += 1min) {
    schedule.Tick(view, now, [&] { return ++generation; });
    const auto op = schedule.operators().find(1);
    if (op == schedule.operators().end()) continue;
    if (op->second.add != 0) {
      targets.insert(MetaserverOfReplica(op->second.add));
      const bool is_member =
          std::ranges::find(copyset.members, op->second.add, &Member::replica) != copyset.members.end();
      if (!is_member) copyset.members.push_back({op->second.add, true});  // It never catches up.
      copyset.present = {op->second.add};
    } else if (op->second.remove != 0) {
      std::erase_if(copyset.members, [&](const Member& m) { return m.replica == op->second.remove; });
    }
  }
  EXPECT_EQ(targets, (std::set<uint32_t>{4, 5}));
}

// Copyset 1 with a member on each of four metaservers, of which the last two share a zone.
ClusterView FourMembers() {
  ClusterView view;
  view.copysets[1] = {
      .id = 1, .pool = 1, .members = {{1}, {2}, {3}, {4}}, .leader = 1, .present = {1, 2, 3, 4}};
  for (uint32_t id = 1; id <= 4; ++id)
    view.metaservers[id] = {.id = id, .zone = std::min(id, 3u), .pool = 1, .health = Health::kOnline};
  return view;
}

TEST(Schedule, KeepsVoterIfAnotherWasRemovedMeanwhile) {
  Schedule schedule({});
  ClusterView view = FourMembers();
  schedule.Tick(view, SteadyTime{1h}, [] { return 1; });
  const Operator& op = schedule.operators().at(1);
  CopysetView& copyset = view.copysets[1];
  EXPECT_EQ(NextStepOf(op, copyset, view).step, Step::kRemove);
  copyset.members = {{1}, {2}, {op.remove}};
  EXPECT_EQ(NextStepOf(op, copyset, view).step, Step::kDone);
}

TEST(Schedule, RemovesDestroyedLearner) {
  Schedule schedule({});
  ClusterView view = FourMembers();
  view.metaservers[3].health = Health::kOffline;
  view.copysets[1].members.back().learner = true;
  view.copysets[1].present.pop_back();
  schedule.Tick(view, SteadyTime{1h}, [] { return 1; });
  EXPECT_EQ(schedule.operators().at(1).remove, 4u);
}

// One metaserver with ten copysets of one replica.
SimulatedCluster OneServer() {
  SimulatedCluster w(1, 1, 0);
  for (uint32_t id = 1; id <= 10; ++id)
    w.view.copysets[id] = {.id = id, .pool = 1, .members = {{1}}, .leader = 1, .present = {1}};
  return w;
}

void ExpectMembers(SimulatedCluster& w, size_t voters, size_t learners) {
  ASSERT_TRUE(w.RunUntilStable());
  for (const auto& [id, copyset] : w.view.copysets) {
    EXPECT_EQ(copyset.voters(), voters) << id;
    EXPECT_EQ(copyset.members.size(), voters + learners) << id;
  }
  EXPECT_EQ(First(w), "");
}

TEST(Schedule, KeepsOneVoterUntilThereAreThreeZones) {
  SimulatedCluster w = OneServer();
  ExpectMembers(w, 1, 0);
  w.AddMetaserver(2, false);
  ExpectMembers(w, 1, 1);
  w.FailOver();
  ExpectMembers(w, 1, 1);
  w.AddMetaserver(3, false);
  for (int i = 0; i < 100; ++i) {
    w.Tick();
    if (i % 7 == 0) w.FailOver();
  }
  ExpectMembers(w, 3, 0);
}

TEST(Schedule, PromotesNoLearnerWhileAnotherIsDown) {
  SimulatedCluster w = OneServer();
  const uint32_t second = w.AddMetaserver(2, false);
  ExpectMembers(w, 1, 1);
  w.Kill(second);
  w.AddMetaserver(3, false);
  ExpectMembers(w, 1, 1);
  EXPECT_EQ(w.ReplicasOnDead(), 0u);
  w.Revive(second);
  ExpectMembers(w, 3, 0);
}

TEST(Schedule, MovesTheOnlyVoterOffARetiredMetaserver) {
  for (const uint32_t zone : {1, 2}) {
    SimulatedCluster w = OneServer();
    const uint32_t second = w.AddMetaserver(zone, false);
    ExpectMembers(w, 1, zone - 1);
    w.view.metaservers[1].retired = true;
    ExpectMembers(w, 1, 0);
    for (const auto& [id, copyset] : w.view.copysets) EXPECT_EQ(copyset.leader, second) << id;
  }
}

TEST(Schedule, ShrinksOnlyForALeavingHostAndOnlyToAWorkingMajority) {
  SimulatedCluster w = OneServer();
  const uint32_t second = w.AddMetaserver(2, false), third = w.AddMetaserver(3, false);
  ExpectMembers(w, 3, 0);
  w.view.metaservers[third].retired = true;
  ExpectMembers(w, 3, 0);
  w.Kill(second);
  ExpectMembers(w, 3, 0);
  w.view.metaservers[third].leaving = true;
  ExpectMembers(w, 3, 0);
  w.Revive(second);
  ExpectMembers(w, 2, 0);
  w.view.metaservers[1].retired = w.view.metaservers[1].leaving = true;
  ExpectMembers(w, 1, 0);
  for (const auto& [id, copyset] : w.view.copysets) EXPECT_EQ(copyset.leader, second) << id;
}

#if CURVEFS_INJECTED_BUGS
TEST(Schedule, TestDetectsMissingTolerance) {
  const ScopedInjectedBug bug("no_balance_tolerance");
  SimulatedCluster w(4, 5, 203);
  const bool ended = w.RunUntilStable(12h);
  EXPECT_TRUE(!ended || !w.faults.empty());
}

TEST(Schedule, TestDetectsMissingLimits) {
  const ScopedInjectedBug bug("unbounded_operators");
  SimulatedCluster w(10, 20, 2'000);
  w.RunUntilStable();
  for (uint32_t id = 1; id <= 20; ++id) w.Kill(id);
  for (int i = 0; i < 130; ++i) w.Tick();
  EXPECT_NE(First(w), "");
}
#endif

}  // namespace
}  // namespace curvefs::mds
