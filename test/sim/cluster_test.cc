// Lives of a whole cluster, and their canaries.
#include <gtest/gtest.h>

#include <iostream>

#include "test/sim/cluster_run.h"
#include "test/sim/seeds.h"

namespace curvefs::sim {
namespace {

// A life in which nothing happens proves nothing: `least` must have happened in ten, on average.
void RunMany(const ClusterOptions& options, uint64_t seeds, const Tally& least) {
  Tally sum;
  const uint64_t count = RunSeeds(options, seeds, [&](const ClusterResult& result) {
    for (const auto& [what, times] : result.tally) sum[what] += times;
  });
  std::cout << count << " seeds";
  for (const auto& [what, times] : sum) std::cout << ", " << times << " " << what;
  std::cout << std::endl;
  if (count < seeds) return;
  for (const auto& [what, times] : least) EXPECT_GE(sum[what] * 10, times * count) << what;
}

// Whether one of the first seeds fails, and says so.
bool IsNoticed(ClusterOptions options, std::string_view finding) {
  for (options.seed = 1; options.seed <= 100; ++options.seed) {
    if (RunSeed(options).failure.contains(finding)) return true;
  }
  return false;
}

void ExpectTheSameTwice(const ClusterOptions& options) {
  EXPECT_EQ(RunSeed(options).trace_hash, RunSeed(options).trace_hash);
}

// ---- Transactions

TEST(RandomCluster, Transactions) {
  RunMany({}, 6,
          {{"commits", 200},
           {"commits answered by a later leader", 5},
           {"commits finished by a later leader", 5},
           {"resolved as committed", 2},
           {"resolved as given up", 5},
           {"changes sent again", 50},
           {"changes withdrawn", 5},
           {"clients died", 10}});
}
TEST(RandomCluster, DirectoriesThatMove) {
  RunMany({.moves = true}, 3, {{"commits", 100}});
}
TEST(Simulator, TheSameSeedGivesTheSameTransactions) {
  ExpectTheSameTwice({.seed = 3});
}
TEST(ClusterCanary, GivingUpWithoutAskingTheCoordinator) {
  EXPECT_TRUE(IsNoticed({.canary = ClusterCanary::kNoResolve}, "parent and link records"));
}
TEST(ClusterCanary, SendingAgainAsAnotherRequest) {
  EXPECT_TRUE(IsNoticed({.canary = ClusterCanary::kNewSequence}, "names acknowledged"));
}
TEST(ClusterCanary, MovingDirectoriesWithoutTheirLock) {
  EXPECT_TRUE(IsNoticed({.moves = true, .canary = ClusterCanary::kNoRenameLock}, "not below the root"));
}

// ---- The MDS

TEST(RandomCluster, TheMdsReplacesAMachine) {
  RunMany(
      {.mds = true}, 6,
      {{"commits", 100}, {"promotions under load", 8}, {"changes of office", 15}, {"replicas destroyed", 2}});
}
TEST(Simulator, TheSameSeedGivesTheSameMds) {
  ExpectTheSameTwice({.seed = 4, .mds = true});
}
TEST(ClusterCanary, AnMdsThatWaitsForEver) {
  EXPECT_TRUE(IsNoticed({.mds = true, .canary = ClusterCanary::kNeverOffline}, "a member that is gone"));
}
TEST(ClusterCanary, AnMdsThatIsToldWrongZones) {
  EXPECT_TRUE(IsNoticed({.mds = true, .canary = ClusterCanary::kWrongZones}, "three zones"));
}
TEST(ClusterCanary, AnMdsThatTakesLearnersForVoters) {
  EXPECT_TRUE(IsNoticed({.mds = true, .canary = ClusterCanary::kLearnersVote}, "too few voters"));
}

}  // namespace
}  // namespace curvefs::sim
