#include "client/data/read_ahead_window.h"

#include <gtest/gtest.h>

namespace curvefs::data {
namespace {

using std::chrono::milliseconds;

constexpr uint64_t kLeastWindow = 64 << 20, kLargestWindow = 512 << 20;

// Returns the window after a reader has filled it many times. A prefetch takes three round trips, or longer
// if the link is saturated.
uint64_t SteadyWindow(ReadAheadWindow& window, Duration latency, double bytes_per_second) {
  for (int i = 0; i < 500; ++i) {
    const uint64_t bytes = window.BytesFor(latency);
    const std::chrono::duration<double> transfer(static_cast<double>(bytes) / bytes_per_second);
    window.RecordPrefetch(bytes, std::max(3 * latency, std::chrono::duration_cast<Duration>(transfer)));
  }
  return window.BytesFor(latency);
}

TEST(ReadAheadWindow, StartsLargerOnlyForDistantStore) {
  const ReadAheadWindow window(kLeastWindow, kLargestWindow);
  EXPECT_EQ(window.BytesFor(Duration()), kLeastWindow);
  EXPECT_EQ(window.BytesFor(milliseconds(20)), kLeastWindow);
  EXPECT_GT(window.BytesFor(milliseconds(80)), 3 * kLeastWindow);
}

TEST(ReadAheadWindow, FollowsBandwidthWithinLimits) {
  ReadAheadWindow window(kLeastWindow, kLargestWindow);
  EXPECT_EQ(SteadyWindow(window, milliseconds(80), 10e6), kLeastWindow);
  EXPECT_EQ(SteadyWindow(window, milliseconds(80), 1000e6), kLargestWindow);
  EXPECT_EQ(SteadyWindow(window, milliseconds(80), 10e6), kLeastWindow);
}

TEST(ReadAheadWindow, StaysAtMinimumWithoutSpaceToGrow) {
  ReadAheadWindow window(kLeastWindow, 0);
  EXPECT_EQ(SteadyWindow(window, milliseconds(80), 1000e6), kLeastWindow);
}

}  // namespace
}  // namespace curvefs::data
