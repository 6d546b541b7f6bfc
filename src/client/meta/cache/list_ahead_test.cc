#include "client/meta/cache/list_ahead.h"

#include <gtest/gtest.h>

namespace curvefs::client {
namespace {

constexpr uint32_t kEntries = 100'000, kWanted = 25;

struct Cost {
  uint64_t requests = 0, entries = 0;
};

// Lists a directory whose cookies start at 100. Unless pages are `cached`, each serves only one request.
Cost List(ListAhead& ahead, bool cached, bool with_inodes = true) {
  Cost cost;
  for (uint64_t cookie = 0; cookie < 100 + kEntries; ++cost.requests) {
    const uint32_t count = std::max(kWanted, ahead.Count(kRootInode, cookie, with_inodes));
    const uint64_t first = std::max<uint64_t>(cookie, 100);
    ahead.Fetched(kRootInode, cookie, first + count, count);
    cost.entries += count;
    cookie = first + (cached ? count : kWanted);
  }
  return cost;
}

TEST(ListAheadTest, PagesAreLargeOnlyWhileCached) {
  ListAhead ahead;
  EXPECT_LT(List(ahead, /*cached=*/false).entries, 3 * kEntries);
  EXPECT_LE(List(ahead, /*cached=*/true).requests, 3 + kEntries / ListAhead::kNextPage);
}

TEST(ListAheadTest, StopsPrefetchingNamesBeyondCacheCapacity) {
  ListAhead ahead;
  List(ahead, /*cached=*/true, /*with_inodes=*/false);
  EXPECT_EQ(ahead.Count(kRootInode, 100 + kEntries, false), 0u);
  EXPECT_EQ(ahead.Count(kRootInode, 0, false), ListAhead::kFirstPage);
}

}  // namespace
}  // namespace curvefs::client
