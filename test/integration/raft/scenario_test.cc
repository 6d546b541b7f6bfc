// Scripted scenarios with entire Raft groups: elections, membership changes, checkpoints, leases and
// quiescence.
#include <gtest/gtest.h>

#include "common/base/injected_bug.h"
#include "test/integration/raft/copyset_machine.h"
#include "test/integration/raft/world.h"

namespace curvefs::sim {
namespace {

using enum raft::MemberChange::Kind;

class Scenario : public testing::Test {
 protected:
  void Begin(WorldOptions options) {
    world = std::make_unique<World>(options);
    group = world->group(0);
    ASSERT_TRUE(world->RunUntil([&] { return world->leader(group) >= 0; }));
  }
  void TearDown() override {
    if (!world) return;
    EXPECT_EQ(world->failure(), "");
  }
  size_t Leader() { return static_cast<size_t>(world->leader(group)); }
  raft::Group* LeaderGroup() { return world->replica(group, Leader()); }
  // Performs `n` writes through the leader, retrying each until it succeeds.
  void WriteSome(int n) {
    for (int i = 0; i < n; ++i) {
      bool done = false, waiting = false;
      ASSERT_TRUE(world->RunUntil([&] {
        if (done || waiting) return done;
        if (world->leader(group) < 0) return false;
        waiting = true;
        world->Write(group, Leader(), static_cast<uint64_t>(i % 3), [&](const Status& s) {
          done = s.ok();
          waiting = false;
        });
        return false;
      }));
    }
  }
  Result<Index> Change(raft::MemberChange::Kind kind, ReplicaId replica) {
    std::optional<Result<Index>> result;
    LeaderGroup()->ChangeMembers({.kind = kind, .replica = replica}, [&](Result<Index> r) { result = r; });
    world->Run(10 * kMillisecond);
    EXPECT_TRUE(world->RunUntil([&] { return result.has_value(); }));
    return result.value_or(std::unexpected(Status(Code::kTimedOut)));
  }
  // Retries the change, because a promotion fails until the learner has caught up.
  void ChangeUntilDone(raft::MemberChange::Kind kind, ReplicaId replica) {
    ASSERT_TRUE(world->RunUntil([&] { return Change(kind, replica).has_value(); }));
  }
  bool AwaitConvergence() {
    return world->RunUntil([&] {
      int leader = world->leader(group);
      if (leader < 0) return false;
      raft::GroupStatus wanted = world->replica(group, static_cast<size_t>(leader))->status();
      for (size_t i = 0; i < world->options().machines; ++i) {
        raft::Group* g = world->replica(group, i);
        if (g && wanted.members.Contains(g->status().self) && g->status().applied != wanted.applied)
          return false;
      }
      return true;
    });
  }

  std::unique_ptr<World> world;
  GroupId group;
};

// Tests pre-vote.
TEST_F(Scenario, RejoiningReplicaDoesNotDisruptLeader) {
  Begin({});
  WriteSome(5);
  const size_t leader = Leader();
  const Term term = LeaderGroup()->status().term;
  world->Isolate((leader + 1) % 3, true);
  world->Run(20 * kSecond);
  world->HealNetwork();
  world->Run(3 * kSecond);
  EXPECT_EQ(Leader(), leader);
  EXPECT_EQ(LeaderGroup()->status().term, term);
  WriteSome(1);
}

// Tests check-quorum.
TEST_F(Scenario, IsolatedLeaderStepsDown) {
  Begin({});
  WriteSome(5);
  const size_t old = Leader();
  world->Isolate(old, true);
  Code write = Code::kOk, read = Code::kOk;
  world->Write(group, old, 1, [&](const Status& s) { write = s.code(); });
  world->Read(group, old, 1, [&](const Status& s) { read = s.code(); });
  ASSERT_TRUE(world->RunUntil([&] { return !world->replica(group, old)->leads(); }, 3 * kSecond));
  EXPECT_EQ(write, Code::kTimedOut);
  EXPECT_EQ(read, Code::kNotLeader);
  WriteSome(5);
  EXPECT_NE(Leader(), old);
  world->HealNetwork();
  ASSERT_TRUE(AwaitConvergence());
  world->CheckConverged(group);
  world->CheckHistory(group);
}

TEST_F(Scenario, FailoverTakesUnderTwoSeconds) {
  Begin({});
  WriteSome(5);
  Time before = world->now();
  world->Crash(Leader());
  WriteSome(1);
  EXPECT_LT(world->now() - before, 2 * kSecond);
}

TEST_F(Scenario, StateSurvivesCrashOfAllReplicas) {
  Begin({});
  WriteSome(100);  // Enough to trigger checkpoints.
  for (size_t i = 0; i < 3; ++i) world->Crash(i);
  for (size_t i = 0; i < 3; ++i) world->Start(i);
  WriteSome(1);
  ASSERT_TRUE(AwaitConvergence());
  world->CheckConverged(group);
}

TEST_F(Scenario, LaggingReplicaGetsCheckpoint) {
  Begin({.raft = {.checkpoint_entries = 30, .keep_entries = 5, .transfer = {.chunk_bytes = 16}}});
  const size_t lagging = (Leader() + 1) % 3;
  world->Crash(lagging);
  WriteSome(100);
  world->Start(lagging);
  ASSERT_TRUE(AwaitConvergence());
  EXPECT_GE(world->checkpoints_installed(), 1u);
  EXPECT_GE(world->checkpoint_chunks(), 4u);
  world->CheckConverged(group);
}

TEST_F(Scenario, SlowCheckpointIsSentUnderSteadyLoad) {
  Begin({.tick = 200 * kMillisecond,
         .max_sync = kMillisecond,
         .min_background = 300 * kMillisecond,
         .make = MakeCopysetMachine});
  const size_t lagging = (Leader() + 1) % 3;
  world->Crash(lagging);
  std::function<void()> write = [&] {
    if (world->leader(group) >= 0) world->Write(group, Leader(), 1, [](const Status&) {});
    world->At(2 * kMillisecond, write);
  };
  write();
  world->Run(2 * kSecond);
  world->Start(lagging);
  world->Run(4 * kSecond);
  EXPECT_GE(world->checkpoints_installed(), 1u);
}

// The leader retains the log after a checkpoint until its receiver continues from there. Otherwise the
// receiver would need one checkpoint after another.
TEST_F(Scenario, OneCheckpointIsEnoughUnderSteadyLoad) {
  Begin({.raft = {.checkpoint_entries = 10, .keep_entries = 25, .transfer = {.chunk_bytes = 64}}});
  const size_t lagging = (Leader() + 1) % 3;
  world->Crash(lagging);
  WriteSome(100);
  std::function<void(uint64_t)> write = [&](uint64_t key) {
    const int leader = world->leader(group);
    if (leader < 0) return;
    world->Write(group, static_cast<size_t>(leader), key,
                 [&, key](const Status&) { world->At(100, [&, key] { write(key); }); });
  };
  for (uint64_t key = 0; key < 16; ++key) write(key);
  world->Start(lagging);
  world->Run(10 * kSecond);
  EXPECT_EQ(world->checkpoints_installed(), 1u);
  const raft::GroupStatus leads = LeaderGroup()->status();
  EXPECT_LT(leads.applied - world->replica(group, lagging)->status().applied, 200u);
  EXPECT_LT(leads.last - leads.first, 200u);  // Afterwards the log is compacted again.
}

TEST_F(Scenario, CheckpointArrivesOverLossyNetwork) {
  Begin({.raft = {
             .checkpoint_entries = 30, .keep_entries = 5, .transfer = {.chunk_bytes = 8, .retry_ticks = 2}}});
  const size_t lagging = (Leader() + 1) % 3;
  world->Crash(lagging);
  WriteSome(100);
  world->options().loss_percent = 20;
  world->options().duplicate_percent = 20;
  world->Start(lagging);
  ASSERT_TRUE(world->RunUntil([&] { return world->checkpoints_installed() > 0; }));
  world->StopRandomFaults();
  ASSERT_TRUE(AwaitConvergence());
}

// The new replica joins as a learner and needs a new checkpoint, because the old one does not list it.
TEST_F(Scenario, ReplicaIsReplaced) {
  Begin({.machines = 4, .raft = {.checkpoint_entries = 30, .keep_entries = 5, .promote_lag = 5}});
  WriteSome(80);
  const Index old_checkpoint = LeaderGroup()->status().checkpoint;
  const size_t leaving = (Leader() + 1) % 3;
  ReplicaId fresh = world->Join(group, 3);
  EXPECT_EQ(Change(kPromote, fresh).error().code(), Code::kInvalid);  // It is not a learner yet.
  auto added = Change(kAddLearner, fresh);
  ASSERT_TRUE(added.has_value());
  ASSERT_TRUE(world->RunUntil([&] { return world->checkpoints_installed() == 1; }));
  EXPECT_GE(world->replica(group, 3)->status().checkpoint, *added);
  EXPECT_GT(*added, old_checkpoint);
  ChangeUntilDone(kPromote, fresh);
  ChangeUntilDone(kRemove, world->replica_on(group, leaving));
  ASSERT_TRUE(world->RunUntil([&] { return world->WasRemoved(group, leaving); }));
  world->Leave(group, leaving);
  WriteSome(10);
  ASSERT_TRUE(AwaitConvergence());
  world->CheckConverged(group);
  EXPECT_TRUE(LeaderGroup()->status().members.IsVoter(fresh));
  EXPECT_EQ(LeaderGroup()->status().members.voters.size(), 3u);
  // The new replica counts toward the quorum, so an old one may fail.
  world->Crash(Leader() == 3 ? (leaving + 1) % 3 : Leader());
  WriteSome(3);
}

TEST_F(Scenario, LeadershipIsTransferred) {
  Begin({});
  WriteSome(5);
  const size_t target = (Leader() + 1) % 3;
  EXPECT_EQ(LeaderGroup()->TransferLeadership(ReplicaId(99)).code(), Code::kInvalid);
  EXPECT_EQ(world->replica(group, target)->TransferLeadership(ReplicaId(1)).code(), Code::kNotLeader);
  ASSERT_TRUE(LeaderGroup()->TransferLeadership(world->replica_on(group, target)).ok());
  ASSERT_TRUE(world->RunUntil([&] { return world->leader(group) == static_cast<int>(target); }, kSecond));
  WriteSome(5);
}

// The previous leader proposed the removal. The new one commits it, transfers its leadership and stops.
TEST_F(Scenario, RemovedLeaderTransfersLeadership) {
  Begin({});
  WriteSome(5);
  const size_t first = Leader(), second = (first + 1) % 3, third = (first + 2) % 3;
  // The first leader's proposal reaches only the second replica, whose reply is lost.
  world->Cut(first, third, true);
  world->Cut(second, first, true);
  LeaderGroup()->ChangeMembers({.kind = kRemove, .replica = world->replica_on(group, second)},
                               [](Result<Index>) {});
  world->replica(group, first)->status();
  world->Run(200 * kMillisecond);
  EXPECT_GT(world->replica(group, second)->status().last, world->replica(group, second)->status().applied);
  world->Crash(first);
  world->HealNetwork();
  ASSERT_TRUE(world->RunUntil([&] { return world->replica(group, second)->status().removed; }))
      << "the second replica has the longer log, so it should be elected and commit its own removal";
  world->Start(first);
  WriteSome(5);
  EXPECT_NE(Leader(), second);
  EXPECT_EQ(LeaderGroup()->status().members.voters.size(), 2u);
}

// Scenarios with a boolean parameter run once without a bug and, where injected bugs are compiled in, once
// with one.
auto WithAndWithoutBug() {
#if CURVEFS_INJECTED_BUGS
  return testing::Bool();
#else
  return testing::Values(false);
#endif
}

// ---- The leader lease (docs/design/metadata.md). Each scenario ends with a read at the old leader after a
// new one may have been elected.

class LeaseScenario : public Scenario {
 protected:
  void Begin() {
    Scenario::Begin({.seed = 3, .clock_drift_percent = 0, .lease = true});
    world->Run(2 * kSecond);  // Lets the no-vote period after startup pass.
    old = Leader();
    a = (old + 1) % 3;
    b = (old + 2) % 3;
    WriteSome(5);
  }
  // Makes the old leader acquire its lease.
  void GetLease() {
    for (int i = 0; i < 2; ++i) {
      world->Read(group, old, 0);
      world->Run(10 * kMillisecond);
    }
  }
  // Writes through `next` if it gets elected, reads from the old leader, and returns any violation.
  std::string StaleRead(size_t next) {
    const bool led =
        world->RunUntil([&] { return world->replica(group, next) && world->replica(group, next)->leads(); },
                        200 * kMillisecond);
    if (led) {
      bool written = false;
      world->Write(group, next, 0, [&](const Status& s) { written = s.ok(); });
      world->RunUntil([&] { return written; }, 50 * kMillisecond);
    }
    world->Read(group, old, 0);
    world->Run(20 * kMillisecond);
    return FindViolation(world->history(group));
  }
  size_t old = 0, a = 0, b = 0;
};

class LeaseTransfer : public LeaseScenario, public testing::WithParamInterface<bool> {};
TEST_P(LeaseTransfer, EndsLease) {
  const bool broken = GetParam();
  const ScopedInjectedBug bug("lease_over_transfer", broken);
  Begin();
  GetLease();
  ASSERT_TRUE(LeaderGroup()->TransferLeadership(world->replica_on(group, a)).ok());
  world->Pump(old);
  // The old leader receives no more messages.
  world->Cut(a, old, true);
  world->Cut(b, old, true);
  const std::string wrong = StaleRead(a);
  EXPECT_TRUE(world->replica(group, a)->leads());
  EXPECT_EQ(!wrong.empty(), broken) << wrong;
}
INSTANTIATE_TEST_SUITE_P(Mutation, LeaseTransfer, WithAndWithoutBug());

// Reads are linearizable if the drift is within the configured bound. Beyond it, the checker detects a stale
// read.
class LeaseDrift : public LeaseScenario, public testing::WithParamInterface<bool> {};
TEST_P(LeaseDrift, IsSafeOnlyWithinBound) {
  const bool beyond = GetParam();
  Begin();
  world->SetClockRate(old, beyond ? 0.5 : 0.9);
  world->SetClockRate(a, beyond ? 2 : 1.1);
  world->SetClockRate(b, beyond ? 2 : 1.1);
  world->Run(kSecond);
  ASSERT_EQ(Leader(), old);
  GetLease();
  world->Isolate(old, true);
  ASSERT_TRUE(world->RunUntil([&] { return world->leader(group) >= 0 && Leader() != old; }, 5 * kSecond));
  const std::string wrong = StaleRead(Leader());
  EXPECT_EQ(!wrong.empty(), beyond) << wrong;
}
INSTANTIATE_TEST_SUITE_P(BeyondBound, LeaseDrift, testing::Bool());

class LeaseRestart : public LeaseScenario, public testing::WithParamInterface<bool> {};
TEST_P(LeaseRestart, VoterWaitsForLeaseToExpire) {
  const bool broken = GetParam();
  const ScopedInjectedBug bug("vote_after_restart", broken);
  Begin();
  world->Cut(old, b, true);
  world->Cut(b, old, true);
  world->Run(kSecond);  // b campaigns, but a rejects it.
  GetLease();
  world->Crash(a);
  world->Start(a);
  world->Isolate(old, true);
  for (int i = 0; i < 5; ++i) {
    world->Campaign(group, b);
    world->Run(5 * kMillisecond);
  }
  const std::string wrong = StaleRead(b);
  EXPECT_EQ(!wrong.empty(), broken) << wrong;
}
INSTANTIATE_TEST_SUITE_P(Mutation, LeaseRestart, WithAndWithoutBug());

// A quiescent group must elect a new leader after any failure of the old one.
class QuiescenceScenario : public Scenario, public testing::WithParamInterface<bool> {
 protected:
  // Starts a group and waits until all replicas are quiescent.
  void BeginQuiescent(WorldOptions options) {
    Begin(options);
    WriteSome(3);
    ASSERT_TRUE(world->RunUntil([&] { return CountQuiescent() == 3; }));
  }
  size_t CountQuiescent() {
    size_t n = 0;
    for (size_t i = 0; i < 3; ++i) {
      raft::Group* g = world->replica(group, i);
      n += g && g->status().quiescent;
    }
    return n;
  }
  bool AwaitNewLeader(size_t than, Time limit) {
    return world->RunUntil(
        [&] {
          for (size_t i = 0; i < 3; ++i) {
            raft::Group* g = world->replica(group, i);
            if (i != than && g && g->leads()) return true;
          }
          return false;
        },
        limit);
  }
};

TEST_P(QuiescenceScenario, IsolatedLeaderIsReplaced) {
  const bool broken = GetParam();
  const ScopedInjectedBug bug("ignore_dead_leader", broken);
  BeginQuiescent({});
  const size_t old = Leader();
  world->Isolate(old, true);
  EXPECT_EQ(AwaitNewLeader(old, 2 * kSecond), !broken);
}
INSTANTIATE_TEST_SUITE_P(Mutation, QuiescenceScenario, WithAndWithoutBug());

TEST_F(QuiescenceScenario, CrashedLeaderIsReplaced) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    BeginQuiescent({.seed = seed});
    const size_t old = Leader();
    world->Crash(old);
    EXPECT_TRUE(AwaitNewLeader(old, 2 * kSecond)) << seed;
  }
}

TEST_F(QuiescenceScenario, QuickLeaderRestartTriggersElection) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    BeginQuiescent({.seed = seed});
    world->Crash(Leader());
    world->Run(kMillisecond);
    for (size_t i = 0; i < 3; ++i) world->Start(i);
    EXPECT_TRUE(world->RunUntil([&] { return world->leader(group) >= 0; }, 2 * kSecond)) << seed;
  }
}

TEST_F(QuiescenceScenario, GroupQuiescesDespiteLostAnnouncements) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    Begin({.seed = seed, .loss_percent = 50});
    const Time limit = 60 * kSecond;
    ASSERT_TRUE(world->RunUntil([&] { return CountQuiescent() > 0; }, limit)) << seed;
    world->StopRandomFaults();
    ASSERT_TRUE(world->RunUntil([&] { return CountQuiescent() == 3; }, limit)) << seed;
    const Term term = LeaderGroup()->status().term;
    world->Run(10 * kSecond);
    EXPECT_EQ(CountQuiescent(), 3u);
    EXPECT_EQ(LeaderGroup()->status().term, term);
  }
}

TEST_F(QuiescenceScenario, WriteWakesAllReplicas) {
  BeginQuiescent({});
  for (int i = 0; i < 5; ++i) {
    WriteSome(1);
    EXPECT_TRUE(AwaitConvergence());
    ASSERT_TRUE(world->RunUntil([&] { return CountQuiescent() == 3; }));
  }
  world->CheckConverged(group);
}

// A quiescent leader that was isolated and replaced must not serve reads.
TEST_F(QuiescenceScenario, ReadAfterQuiescenceIsNotStale) {
  WorldOptions options;
  options.lease = true;
  BeginQuiescent(options);
  const size_t old = Leader();
  world->Isolate(old, true);
  ASSERT_TRUE(AwaitNewLeader(old, 2 * kSecond));
  WriteSome(3);
  std::optional<Status> answer;
  world->Read(group, old, 0, [&](const Status& s) { answer = s; });
  world->Run(5 * kSecond);
  EXPECT_TRUE(!answer || !answer->ok()) << "the old leader was deposed";
  world->CheckHistory(group);
}

TEST_F(Scenario, IdleGroupsSendNoMessages) {
  Begin({.groups = 10});
  world->Run(5 * kSecond);
  const uint64_t before = world->messages();
  world->Run(100 * kSecond);
  EXPECT_EQ(world->messages() - before, 0u);
}

TEST_F(Scenario, IdleGroupsWithoutQuiescenceSendOnlyHeartbeats) {
  Begin({.groups = 10, .raft = {.election_ticks = 10, .heartbeat_ticks = 5}, .quiesce = false});
  world->Run(3 * kSecond);
  uint64_t before = world->messages();
  world->Run(10 * kSecond);
  // Each group sends 4 heartbeats a second to 2 followers, which reply.
  EXPECT_LE(world->messages() - before, 10u * 2 * 2 * 4 * 10 * 12 / 10);
}

}  // namespace
}  // namespace curvefs::sim
