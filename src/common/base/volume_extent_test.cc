#include "common/base/volume_extent.h"

#include <gtest/gtest.h>

#include <random>
#include <set>

namespace curvefs {
namespace {

TEST(ExtentSet, MatchesSetOfBytes) {
  std::mt19937 random(1);
  ExtentSet extents;
  std::set<uint64_t> bytes;
  for (int i = 0; i < 5'000; ++i) {
    const VolumeExtent extent{random() % 200, random() % 20};
    const bool add = random() % 2 == 0;
    uint64_t changed = 0;
    for (uint64_t at = extent.offset; at < extent.end(); ++at)
      changed += add ? bytes.insert(at).second : bytes.erase(at);
    ExtentSet removed;
    ASSERT_EQ(add ? extents.Add(extent) : extents.MoveTo(extent, &removed), changed);
    ASSERT_EQ(removed.bytes(), add ? 0 : changed);
    ASSERT_EQ(extents.bytes(), bytes.size());
    for (const VolumeExtent& e : extents.extents()) {
      ASSERT_TRUE(bytes.contains(e.offset) && bytes.contains(e.end() - 1));
      ASSERT_FALSE(bytes.contains(e.offset - 1) || bytes.contains(e.end())) << "the extent is not maximal";
    }
  }
}

TEST(ExtentSet, TakesOneExtentIfPossibleAndOtherwiseTheLongest) {
  ExtentSet set(VolumeExtents{{0, 2}, {10, 5}, {20, 8}, {40, 3}});
  EXPECT_EQ(set.Take(4), (VolumeExtents{{10, 4}}));
  EXPECT_EQ(set.Take(10), (VolumeExtents{{20, 8}, {40, 2}}));
  EXPECT_EQ(set.extents(), (VolumeExtents{{0, 2}, {14, 1}, {42, 1}}));
}

TEST(VolumeExtents, SliceSpansExtents) {
  const VolumeExtents extents{{100, 10}, {50, 10}, {200, 10}};
  EXPECT_EQ(SliceExtents(extents, 5, 17), (VolumeExtents{{105, 5}, {50, 10}, {200, 2}}));
  EXPECT_EQ(SliceExtents(extents, 20, 99), (VolumeExtents{{200, 10}}));
  EXPECT_TRUE(SliceExtents(extents, 10, 0).empty());
}

}  // namespace
}  // namespace curvefs
