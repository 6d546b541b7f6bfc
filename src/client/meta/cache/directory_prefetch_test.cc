#include "client/meta/cache/directory_prefetch.h"

#include <gtest/gtest.h>

namespace curvefs::client {
namespace {

using namespace std::chrono_literals;

class DirectoryPrefetchTest : public testing::Test {
 protected:
  static constexpr InodeId kDir{7};

  // Records `misses` misses, and then returns the cookie of the page to fetch.
  std::optional<uint64_t> BeginAfter(uint32_t misses) {
    for (uint32_t i = 0; i < misses; ++i) prefetch_.NoteMiss(kDir, now_);
    return prefetch_.BeginPage(kDir, now_);
  }

  SteadyTime now_{1h};
  DirectoryPrefetch prefetch_;
};

TEST_F(DirectoryPrefetchTest, FetchesFirstPageAfterOneMiss) {
  EXPECT_EQ(BeginAfter(0), std::nullopt);
  EXPECT_EQ(BeginAfter(1), 0u);
  EXPECT_EQ(BeginAfter(1), std::nullopt) << "another thread is fetching the page";
  EXPECT_EQ(prefetch_.BeginPage(InodeId(8), now_), std::nullopt);
}

TEST_F(DirectoryPrefetchTest, LaterPagesNeedMoreMisses) {
  ASSERT_EQ(BeginAfter(1), 0u);
  prefetch_.EndPage(kDir, 55, now_);
  EXPECT_EQ(BeginAfter(DirectoryPrefetch::kMissesPerPage - 1), std::nullopt);
  EXPECT_EQ(BeginAfter(1), 55u);
  prefetch_.EndPage(kDir, std::nullopt, now_);
  EXPECT_EQ(BeginAfter(100), std::nullopt);
}

TEST_F(DirectoryPrefetchTest, LimitsPagesPerDirectory) {
  uint32_t pages = 0;
  while (pages < 1'000 && BeginAfter(DirectoryPrefetch::kMissesPerPage))
    prefetch_.EndPage(kDir, ++pages, now_);
  EXPECT_EQ(pages, DirectoryPrefetch::kMaxPages);
}

TEST_F(DirectoryPrefetchTest, PausesWhileFetchedEntriesAreNotUsed) {
  prefetch_.NoteFetched(DirectoryPrefetch::kMaxCredit + 100);
  EXPECT_EQ(BeginAfter(5), std::nullopt);
  for (int i = 0; i < 100; ++i) prefetch_.NoteAccess();
  EXPECT_EQ(BeginAfter(0), 0u);
}

TEST_F(DirectoryPrefetchTest, StartsOverAfterIdleTime) {
  ASSERT_EQ(BeginAfter(1), 0u);
  prefetch_.EndPage(kDir, 55, now_);
  for (uint32_t i = 0; i < DirectoryPrefetch::kMissesPerPage; ++i) prefetch_.NoteMiss(kDir, now_);
  now_ += DirectoryPrefetch::kMemory + 1ms;
  EXPECT_EQ(BeginAfter(0), std::nullopt);
  EXPECT_EQ(BeginAfter(1), 0u);
}

TEST_F(DirectoryPrefetchTest, StartsOverOnceWhenProgramBeginsToReadData) {
  ASSERT_EQ(BeginAfter(1), 0u);
  prefetch_.EndPage(kDir, std::nullopt, now_);
  EXPECT_FALSE(prefetch_.WantsExtents(now_));
  prefetch_.NoteDataRead(now_);
  EXPECT_TRUE(prefetch_.WantsExtents(now_));
  EXPECT_EQ(BeginAfter(1), 0u);
  prefetch_.EndPage(kDir, std::nullopt, now_);
  EXPECT_EQ(BeginAfter(100), std::nullopt);
  EXPECT_FALSE(prefetch_.WantsExtents(now_ + 2s));
}

}  // namespace
}  // namespace curvefs::client
