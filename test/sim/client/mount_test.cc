// Real mounts under random faults, and the bugs that these runs must detect.
#include <gtest/gtest.h>

#include "common/base/format.h"
#include "test/sim/client/mount_run.h"
#include "test/sim/seeds.h"

namespace curvefs::sim {
namespace {

constexpr uint64_t kDefaultSeeds = 8;
constexpr MountRunOptions kAllFaults{.lossy = true, .server_faults = true, .kills = true, .silences = true};

// Runs the seeds, and expects that they have exercised delegations and the counters in `expected`.
void RunAndExpect(const MountRunOptions& options, std::vector<std::string> expected) {
  std::map<std::string, uint64_t> totals;
  const uint64_t seeds = RunSeeds(options, kDefaultSeeds, [&](const MountRunResult& result) {
    for (const auto& [name, value] : result.counters) totals[name] += value;
  });
  std::string summary;
  for (const auto& [name, value] : totals) summary += fmt::format(" {}={}", name, value);
  fmt::print("seeds={}{}\n", seeds, summary);
  if (seeds < kDefaultSeeds) return;
  expected.insert(expected.end(), {"grants", "recalls", "operations", "deferrals", "lease_hits"});
  for (const std::string& name : expected) EXPECT_GT(totals[name], 0U) << name;
}

TEST(RandomMounts, StayCoherentWhenConnectionsBreak) {
  RunAndExpect({.duration = 10 * kSecond, .lossy = true}, {"repeated_batches"});
}

TEST(RandomMounts, StayCoherentWhenThreadsShareAMount) {
  RunAndExpect({.duration = 8 * kSecond, .threads = 3, .lossy = true, .server_faults = true}, {});
}

TEST(RandomMounts, LoseNothingWhenServersFail) {
  RunAndExpect({.server_faults = true}, {"server_faults"});
}

TEST(RandomMounts, LoseOnlyASuffixWhenKilled) {
  RunAndExpect({.kills = true}, {"kills"});
}

TEST(RandomMounts, ReportTheLossWhenFenced) {
  RunAndExpect({.silences = true}, {"fences", "lost_operations", "failed_syncs"});
}

TEST(RandomMounts, KeepTheContractUnderAllFaults) {
  RunAndExpect(kAllFaults, {"repeated_batches", "server_faults", "kills"});
}

TEST(MountSimulator, SameSeedGivesSameTrace) {
  MountRunOptions options = kAllFaults;
  uint64_t previous = 0;
  for (options.seed = 1; options.seed <= FromEnvironment("CURVEFS_SIM_SEEDS", 2); ++options.seed) {
    const uint64_t hash = RunSeed(options).trace_hash;
    EXPECT_EQ(RunSeed(options).trace_hash, hash) << "seed " << options.seed;
    EXPECT_NE(hash, std::exchange(previous, hash));
  }
}

// Expects that some seed fails with a message that contains `symptom`.
void ExpectDetected(MountRunOptions options, std::string_view symptom = "no order explains") {
  constexpr uint64_t kMaxSeeds = 100;
  for (options.seed = 1; options.seed <= kMaxSeeds; ++options.seed) {
    if (const std::string failure = RunSeed(options).failure; failure.contains(symptom))
      return fmt::print("seed {}: {}\n", options.seed, failure);
  }
  ADD_FAILURE() << "none of " << kMaxSeeds << " seeds has detected the bug";
}

TEST(MountSimulator, DetectsGrantThatKeepsReadLeases) {
  ExpectDetected({.grants_keep_read_leases = true});
}

#if CURVEFS_INJECTED_BUGS
using ClientBug = client::DelegationBug;
using ServerBug = metaserver::DelegationTable::Bug;

MountRunOptions With(ClientBug bug, MountRunOptions options = {}) {
  options.client_bug.Inject(bug);
  return options;
}

MountRunOptions With(ServerBug bug, MountRunOptions options = {}) {
  options.server_bug.Inject(bug);
  return options;
}

TEST(DelegationMutation, ClientReturnsDelegationBeforeItsOperations) {
  ExpectDetected(With(ClientBug::kReturnEarly));
}

TEST(DelegationMutation, ClientIgnoresExpiry) {
  ExpectDetected(With(ClientBug::kIgnoreExpiry, {.silences = true}));
}

TEST(DelegationMutation, SynchronousMutationOvertakesQueue) {
  ExpectDetected(With(ClientBug::kOvertakeQueue, {.kills = true}));
}

TEST(DelegationMutation, ClientKeepsLeaseCacheAfterReturn) {
  ExpectDetected(With(ClientBug::kKeepLeaseCache));
}

TEST(DelegationMutation, BatchEndsBeforeDeferredData) {
  ExpectDetected(With(ClientBug::kCutBeforeData, {.kills = true}));
}

TEST(DelegationMutation, ClientHidesLoss) {
  ExpectDetected(With(ClientBug::kHideLoss, {.silences = true}));
}

TEST(DelegationMutation, FsyncDoesNotWait) {
  ExpectDetected(With(ClientBug::kSyncDoesNotWait, {.kills = true}));
}

TEST(DelegationMutation, LeaderDoesNotRecallOnRead) {
  ExpectDetected(With(ServerBug::kNoRecallOnRead));
}

TEST(DelegationMutation, NewLeaderForgetsDelegations) {
  ExpectDetected(With(ServerBug::kForgetAtFailover, {.server_faults = true}));
}

TEST(DelegationMutation, LeaderFencesTooEarly) {
  ExpectDetected(With(ServerBug::kFenceEarly, {.silences = true}), "cannot have been fenced");
}
#endif

}  // namespace
}  // namespace curvefs::sim
