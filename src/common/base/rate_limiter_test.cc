#include "common/base/rate_limiter.h"

#include <gtest/gtest.h>

namespace curvefs {
namespace {

using std::chrono::seconds;
constexpr SteadyTime kStart{seconds(1000)};

TEST(RateLimiter, DelaysWorkBeyondOneSecondOfCredit) {
  RateLimiter limiter(100);
  EXPECT_EQ(limiter.Charge(100, kStart), kStart);
  EXPECT_EQ(limiter.Charge(300, kStart), kStart + seconds(3));
  EXPECT_EQ(limiter.Charge(100, kStart + seconds(1)), kStart + seconds(4));
  EXPECT_EQ(limiter.Charge(500, kStart + seconds(60)), kStart + seconds(64));
}

TEST(RateLimiter, NeverDelaysWithoutLimit) {
  EXPECT_EQ(RateLimiter(0).Charge(uint64_t{1} << 50, kStart), kStart);
}

}  // namespace
}  // namespace curvefs
