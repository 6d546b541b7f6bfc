#include "common/base/clock.h"

#include <gtest/gtest.h>

namespace curvefs {
namespace {

constexpr int64_t kMs = 1'000'000;

TEST(ClockTest, NeverFallsBehindKernelTimestamps) {
  const Clock& clock = Clock::System();
  const Timestamp ahead{clock.Wall().ns + 10 * kMs};
  clock.ObserveKernelTime(ahead);
  EXPECT_GE(clock.Wall(), ahead);
  clock.ObserveKernelTime({ahead.ns - 5 * kMs});
  EXPECT_GE(clock.Wall(), ahead);
}

TEST(ClockTest, IgnoresTimestampsFarFromThePresent) {
  const Clock& clock = Clock::System();
  const Timestamp now = clock.Wall();
  clock.ObserveKernelTime({now.ns + 3'600'000 * kMs});
  clock.ObserveKernelTime({now.ns - 3'600'000 * kMs});
  EXPECT_GE(clock.Wall(), now);
  EXPECT_LT(clock.Wall().ns, now.ns + 3'600'000 * kMs);
}

}  // namespace
}  // namespace curvefs
