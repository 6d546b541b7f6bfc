#include "client/cache/list_ahead.h"

#include <gtest/gtest.h>

namespace curvefs::client {
namespace {

constexpr uint32_t kEntries = 100'000, kWanted = 25;

struct Cost {
  uint64_t requests = 0, entries = 0;
};

// Cookies are numbers from 100 on. A page that is not `kept` serves the one request that it was fetched for.
Cost List(ListAhead& ahead, bool kept, bool with_inodes = true) {
  Cost cost;
  for (uint64_t cookie = 0; cookie < 100 + kEntries; ++cost.requests) {
    const uint32_t count = std::max(kWanted, ahead.Count(kRootInode, cookie, with_inodes));
    const uint64_t first = std::max<uint64_t>(cookie, 100);
    ahead.Fetched(kRootInode, cookie, first + count, count);
    cost.entries += count;
    cookie = first + (kept ? count : kWanted);
  }
  return cost;
}

TEST(ListAheadTest, PagesAreLargeOnlyWhileTheyAreKept) {
  ListAhead ahead;
  EXPECT_LT(List(ahead, /*kept=*/false).entries, 3 * kEntries);
  EXPECT_LE(List(ahead, /*kept=*/true).requests, 3 + kEntries / ListAhead::kNextPage);
}

TEST(ListAheadTest, NamesThatCannotAllBeKeptAreNotFetchedAhead) {
  ListAhead ahead;
  List(ahead, /*kept=*/true, /*with_inodes=*/false);
  EXPECT_EQ(ahead.Count(kRootInode, 100 + kEntries, false), 0u);
  EXPECT_EQ(ahead.Count(kRootInode, 0, false), ListAhead::kFirstPage);
}

}  // namespace
}  // namespace curvefs::client
