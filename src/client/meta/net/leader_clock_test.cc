#include "client/meta/net/leader_clock.h"

#include <gtest/gtest.h>

namespace curvefs::client {
namespace {

struct SettableClock final : Clock {
  Timestamp Wall() const override { return Timestamp::From(wall_s, 0); }
  SteadyTime Steady() const override { return SteadyTime(std::chrono::seconds(steady_s)); }
  int64_t wall_s = 1'000, steady_s = 5;
};

TEST(LeaderClock, UsesLocalTimeWhenLeaderReportsNone) {
  SettableClock local;
  LeaderClock clock(local);
  clock.Observe({});
  EXPECT_EQ(clock.Wall(), local.Wall());
}

TEST(LeaderClock, FollowsLeaderWhenLocalClockIsWrongOrSteps) {
  SettableClock local;
  LeaderClock clock(local);
  clock.Observe(Timestamp::From(500, 0));
  local.steady_s += 2;
  EXPECT_EQ(clock.Wall().sec(), 502);
  local.wall_s = 1'000'000;
  EXPECT_EQ(clock.Wall().sec(), 502);
}

}  // namespace
}  // namespace curvefs::client
