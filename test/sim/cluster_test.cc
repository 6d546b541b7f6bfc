// Randomized simulation runs of a cluster, and tests that the checkers detect injected bugs.
#include <gtest/gtest.h>

#include <iostream>

#include "test/sim/cluster_run.h"
#include "test/sim/seeds.h"

namespace curvefs::sim {
namespace {

// Runs many seeds. To show that the runs exercise something, each event in `least` must occur that often per
// ten seeds.
void RunMany(const ClusterOptions& options, uint64_t seeds, const EventCounts& least) {
  EventCounts sum;
  const uint64_t count = RunSeeds(options, seeds, [&](const ClusterResult& result) {
    for (const auto& [what, times] : result.counts) sum[what] += times;
  });
  std::cout << count << " seeds";
  for (const auto& [what, times] : sum) std::cout << ", " << times << " " << what;
  std::cout << std::endl;
  if (count < seeds) return;
  for (const auto& [what, times] : least) EXPECT_GE(sum[what] * 10, times * count) << what;
}

// Returns true if one of the first 100 seeds fails with a message that contains `finding`.
bool IsDetected(ClusterOptions options, std::string_view finding) {
  for (options.seed = 1; options.seed <= 100; ++options.seed) {
    if (RunSeed(options).failure.contains(finding)) return true;
  }
  return false;
}

void ExpectDeterministic(const ClusterOptions& options) {
  EXPECT_EQ(RunSeed(options).trace_hash, RunSeed(options).trace_hash);
}

// ---- Transactions

TEST(RandomCluster, Transactions) {
  RunMany({}, 6,
          {{"commits", 200},
           {"commits acknowledged by a later leader", 5},
           {"commits finished by a later leader", 5},
           {"resolved as committed", 2},
           {"resolved as aborted", 5},
           {"mutations retried", 50},
           {"mutations withdrawn", 5},
           {"clients died", 10}});
}
TEST(RandomCluster, DirectoryMoves) {
  RunMany({.moves = true}, 3, {{"commits", 100}});
}
TEST(Simulator, TransactionRunIsDeterministic) {
  ExpectDeterministic({.seed = 3});
}
TEST(ClusterChecker, DetectsAbortWithoutCoordinator) {
  EXPECT_TRUE(IsDetected({.bug = ClusterBug::kNoResolve}, "parent and link records"));
}
TEST(ClusterChecker, DetectsRetryWithNewSequenceNumber) {
  EXPECT_TRUE(IsDetected({.bug = ClusterBug::kNewSequence}, "names acknowledged"));
}
TEST(ClusterChecker, DetectsDirectoryMoveWithoutLock) {
  EXPECT_TRUE(IsDetected({.moves = true, .bug = ClusterBug::kNoRenameLock}, "not below the root"));
}

// ---- The MDS

TEST(RandomCluster, MdsReplacesFailedMachine) {
  RunMany({.mds = true}, 6,
          {{"commits", 100}, {"promotions under load", 8}, {"MDS failovers", 15}, {"replicas destroyed", 2}});
}
TEST(RandomCluster, FileSystemGrowsDuringFaults) {
  RunMany({.mds = true, .grows = true}, 6, {{"commits", 50}, {"partitions added during faults", 30}});
}
TEST(Simulator, MdsRunIsDeterministic) {
  ExpectDeterministic({.seed = 4, .mds = true});
}
TEST(ClusterChecker, DetectsMdsThatNeverReplacesMachine) {
  EXPECT_TRUE(IsDetected({.mds = true, .bug = ClusterBug::kNeverOffline}, "a member that is down"));
}
TEST(ClusterChecker, DetectsWrongZones) {
  EXPECT_TRUE(IsDetected({.mds = true, .bug = ClusterBug::kWrongZones}, "three zones"));
}
TEST(ClusterChecker, DetectsLearnersCountedAsVoters) {
  EXPECT_TRUE(IsDetected({.mds = true, .bug = ClusterBug::kLearnersVote}, "too few voters"));
}

}  // namespace
}  // namespace curvefs::sim
