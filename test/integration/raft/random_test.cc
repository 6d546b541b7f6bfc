// Randomized simulation runs of Raft groups, and mutation tests that show that the simulator detects bugs.
#include <gtest/gtest.h>

#include <string>

#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "test/integration/raft/random_run.h"
#include "test/integration/raft/seeds.h"

namespace curvefs::sim {
namespace {

void RunMany(RunOptions options) {
  const bool change_members = options.change_members;
  RunResult sum;
  const uint64_t count = RunSeeds(options, 50, [&](const RunResult& result) {
    sum.events += result.events;
    sum.acknowledged += result.acknowledged;
    sum.reads += result.reads;
    sum.crashes += result.crashes;
    sum.checkpoints += result.checkpoints;
    sum.changes += result.changes;
    sum.quiescent += result.quiescent;
  });
  fmt::print(
      "{} seeds: {} events, {} writes acknowledged, {} reads, {} crashes, {} checkpoints installed, "
      "{} membership changes, {} quiescent ticks\n",
      count, sum.events, sum.acknowledged, sum.reads, sum.crashes, sum.checkpoints, sum.changes,
      sum.quiescent);
  // Check that the runs exercised what they are meant to.
  if (count < 10) return;
  EXPECT_GT(sum.acknowledged, 50 * count);
  if (!options.cut_leaders) {
    EXPECT_GT(sum.crashes, 2 * count);
  }
  EXPECT_GT(sum.checkpoints, count / 10);
  EXPECT_GT(sum.quiescent, 10 * count);
  if (change_members) {
    EXPECT_GT(sum.changes, count);
  }
}

TEST(Random, FixedMembers) {
  RunMany({});
}
TEST(Random, ChangingMembers) {
  RunMany({.change_members = true});
}
TEST(Random, Leases) {
  RunMany({.lease = true});
}
TEST(Random, LeasesAndChangingMembers) {
  RunMany({.change_members = true, .lease = true});
}
// Metadata operations on real copysets.
TEST(Random, Copysets) {
  RunMany({.change_members = true, .copyset = true});
}

// These seeds once exposed the bugs below. A change of the engine or of any timing changes what a seed does.
TEST(Simulator, RegressionSeeds) {
  // The engine lost waiting reads during a membership change.
  EXPECT_EQ(RunSeed(RunOptions{.seed = 31, .change_members = true, .quiesce = false}).failure, "");
  // A removed leader stopped before its successor could commit the removal.
  EXPECT_EQ(
      RunSeed(RunOptions{.seed = 33, .change_members = true, .copyset = true, .quiesce = false}).failure, "");
  // Requests that waited for a dropped proposal never got a reply.
  EXPECT_EQ(
      RunSeed(RunOptions{.seed = 429, .change_members = true, .copyset = true, .quiesce = false}).failure,
      "");
}

TEST(Simulator, RandomRunIsDeterministic) {
  for (uint64_t seed : {3, 4}) {
    RunResult first = RunSeed(RunOptions{.seed = seed, .change_members = seed == 4});
    RunResult second = RunSeed(RunOptions{.seed = seed, .change_members = seed == 4});
    EXPECT_EQ(first.trace_hash, second.trace_hash);
    EXPECT_EQ(first.events, second.events);
  }
  EXPECT_NE(RunSeed(RunOptions{.seed = 3}).trace_hash, RunSeed(RunOptions{.seed = 5}).trace_hash);
}

// Returns the first seed up to `limit` whose run fails, or 0.
uint64_t FirstFailingSeed(RunOptions options, uint64_t limit) {
  for (uint64_t seed = 1; seed <= limit; ++seed) {
    options.seed = seed;
    if (std::string failure = RunSeed(options).failure; !failure.empty()) {
      fmt::print("seed {}: {}\n", seed, failure);
      return seed;
    }
  }
  return 0;
}

// The mutation tests below use these two fault patterns, which must not fail without a bug.
TEST(Simulator, PassesWithFrequentElections) {
  EXPECT_EQ(FirstFailingSeed({.frequent_elections = true}, 20), 0u);
}
TEST(Simulator, PassesWithIsolatedLeaseHolders) {
  EXPECT_EQ(FirstFailingSeed({.lease = true, .cut_leaders = true}, 20), 0u);
}
TEST(Simulator, DetectsDisksThatIgnoreSyncs) {
  EXPECT_GT(FirstFailingSeed({.syncs_are_noops = true}, 20), 0u);
}

#if CURVEFS_INJECTED_BUGS
bool DetectsRaftBug(const char* name, const RunOptions& options, uint64_t seeds) {
  const ScopedInjectedBug bug(name);
  return FirstFailingSeed(options, seeds) != 0;
}

TEST(RaftMutation, SendBeforePersist) {
  EXPECT_TRUE(DetectsRaftBug("send_before_persist", {}, 60));
}
TEST(RaftMutation, ForgetVote) {
  EXPECT_TRUE(DetectsRaftBug("forget_vote", {.frequent_elections = true}, 200));
}
TEST(RaftMutation, ReplyBeforeCommit) {
  EXPECT_TRUE(DetectsRaftBug("reply_before_commit", {}, 20));
}
TEST(RaftMutation, ReadWithoutQuorum) {
  EXPECT_TRUE(DetectsRaftBug("read_without_quorum", {.cut_leaders = true}, 100));
}
TEST(RaftMutation, CountUnsyncedOwnEntries) {
  EXPECT_TRUE(DetectsRaftBug("count_unsynced_own", {}, 300));
}
#endif

}  // namespace
}  // namespace curvefs::sim
