#include "common/base/layout.h"

#include <gtest/gtest.h>

namespace curvefs {
namespace {

TEST(Layout, SizesArePowersOfTwoWithinBounds) {
  EXPECT_EQ(Layout::Make(0, 0).value(), Layout());
  EXPECT_EQ(Layout::Make(256 << 10, 0).value(), (Layout{256 << 10, kChunkSize}));
  EXPECT_TRUE(Layout::Make(0, 256 << 20).has_value());
  for (const uint64_t block : {4096u, 128u << 10, 3u << 20, 8u << 20})
    EXPECT_FALSE(Layout::Make(block, 0).has_value()) << block;
  for (const uint64_t chunk : {2u << 20, 12u << 20, 512u << 20})
    EXPECT_FALSE(Layout::Make(0, chunk).has_value()) << chunk;
}

TEST(Layout, ChunkIndexCoversLargestFile) {
  const Layout small{1 << 20, 1 << 20};
  EXPECT_EQ(small.ChunkOf(small.max_file_size() - 1), UINT32_MAX);
  EXPECT_EQ(MaxFileSize(256 << 20), kMaxFileSize);
}

}  // namespace
}  // namespace curvefs
