#include "client/data/compaction_plan.h"

#include <gtest/gtest.h>

namespace curvefs::data {
namespace {

constexpr InodeId kPlannedFile{7};

class CompactionPlanTest : public testing::Test {
 protected:
  // Adds `n` records, `step` bytes apart, each in its own object.
  void Add(uint64_t offset, uint64_t len, uint64_t n, uint64_t step) {
    for (uint64_t i = 0; i < n; ++i) {
      const uint64_t id = records_.size() + 1;
      records_.push_back({.sequence = id,
                          .offset = offset + i * step,
                          .len = len,
                          .object_id = ObjectId(id),
                          .object_inode = kPlannedFile,
                          .object_size = len});
    }
  }
  std::vector<Merge> Merges(bool manual) {
    return PlanCompaction({}, kPlannedFile, records_, 0,
                          manual ? CompactionGoal::kManual : CompactionGoal::kFewRecords)
        .merges;
  }

  std::vector<meta::ChunkRecord> records_;
};

TEST_F(CompactionPlanTest, BackgroundRewritesOnlyFragmentedBlocks) {
  Add(0, kBlockSize, 16, kBlockSize);
  Add(100, 100, 16, kBlockSize);
  EXPECT_TRUE(Merges(false).empty());
  Add(3 * kBlockSize, 100, 2000, 1000);
  ASSERT_EQ(Merges(false).size(), 1u);
  EXPECT_EQ(Merges(false)[0].records.size(), 2002u);
  EXPECT_EQ(Merges(true).size(), 16u);
}

TEST_F(CompactionPlanTest, BlocksWithLittleDataShareAnObject) {
  for (uint64_t block = 0; block < 16; ++block) Add(block * kBlockSize, 100, 10, 100);
  ASSERT_EQ(Merges(false).size(), 1u);
  EXPECT_EQ(Merges(false)[0].objects.size(), 1u);
}

TEST_F(CompactionPlanTest, ScatteredRecordsAreNotCompactedRepeatedly) {
  Add(0, 100, 5000, 1000);
  EXPECT_TRUE(Merges(false).empty());
  for (auto& r : records_) r.object_id = ObjectId(1);  // As a compaction leaves them.
  EXPECT_TRUE(Merges(true).empty());
  EXPECT_FALSE(ShouldCompactNow({.records = 5001}, 0, /*left=*/5000));
  EXPECT_TRUE(ShouldCompactNow({.records = 7000}, 0, /*left=*/5000));
}

TEST_F(CompactionPlanTest, ManualCompactionMergesToSaveObjects) {
  Add(0, 8192, 10, 16384);
  EXPECT_TRUE(Merges(/*manual=*/false).empty());
  ASSERT_EQ(Merges(/*manual=*/true).size(), 1u);
  EXPECT_EQ(Merges(/*manual=*/true).front().objects.size(), 1u);
}

TEST_F(CompactionPlanTest, MovesRemainderOfCopyButNotPackedFile) {
  Add(0, 10'000, 1, 0);
  records_[0].object_inode = InodeId(6);
  records_[0].object_size = kBlockSize;
  EXPECT_EQ(PlanCompaction({}, kPlannedFile, records_, 0, CompactionGoal::kSpace).moves.size(), 1u);
  records_[0].object_offset = 50'000;
  EXPECT_TRUE(PlanCompaction({}, kPlannedFile, records_, 0, CompactionGoal::kManual).moves.empty());
  Add(kBlockSize, kBlockSize, 1, 0);  // Small extents of a large file share objects too.
  EXPECT_TRUE(PlanCompaction({}, kPlannedFile, records_, 0, CompactionGoal::kFewRecords).moves.empty());
  EXPECT_EQ(PlanCompaction({}, kPlannedFile, records_, 0, CompactionGoal::kManual).moves.size(), 1u);
}

TEST_F(CompactionPlanTest, SpaceGoalDoesNotMergeRecords) {
  Add(0, kBlockSize, 1, 0);
  Add(4096, 4096, 200, 8192);
  EXPECT_EQ(Merges(/*manual=*/false).size(), 1u);
  EXPECT_TRUE(PlanCompaction({}, kPlannedFile, records_, 0, CompactionGoal::kSpace).merges.empty());
}

}  // namespace
}  // namespace curvefs::data
