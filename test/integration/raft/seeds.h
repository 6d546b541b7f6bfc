// Selects the seeds that a randomized test runs, through environment variables:
//
//   CURVEFS_SIM_SEEDS=5000   Runs this many seeds in each test.
//   CURVEFS_SIM_SEED=17      Runs only this seed.
//   CURVEFS_SIM_TRACE=1      Prints every event.
#pragma once

#include <gtest/gtest.h>

#include <cerrno>
#include <cstdint>
#include <cstdlib>

namespace curvefs::sim {

inline uint64_t FromEnvironment(const char* name, uint64_t otherwise) {
  const char* value = std::getenv(name);
  return value ? std::strtoull(value, nullptr, 10) : otherwise;
}

// Calls RunSeed for each seed and passes the result to `take`. A failed run fails the test. Returns the
// number of runs.
template <typename Options, typename Take>
uint64_t RunSeeds(Options options, uint64_t by_default, Take take) {
  uint64_t first = 1, count = FromEnvironment("CURVEFS_SIM_SEEDS", by_default);
  if (uint64_t only = FromEnvironment("CURVEFS_SIM_SEED", 0); only > 0) first = only, count = 1;
  options.trace = FromEnvironment("CURVEFS_SIM_TRACE", 0) != 0;
  const testing::TestInfo& test = *testing::UnitTest::GetInstance()->current_test_info();
  for (options.seed = first; options.seed < first + count; ++options.seed) {
    const auto result = RunSeed(options);
    EXPECT_EQ(result.failure, "") << "replay: CURVEFS_SIM_SEED=" << options.seed << " CURVEFS_SIM_TRACE=1 "
                                  << program_invocation_short_name
                                  << " --gtest_filter=" << test.test_suite_name() << "." << test.name();
    take(result);
  }
  return count;
}

}  // namespace curvefs::sim
