#include "data/compaction_plan.h"

#include <gtest/gtest.h>

namespace curvefs::data {
namespace {

constexpr InodeId kFile{7};

class CompactionPlanTest : public testing::Test {
 protected:
  // `n` records of an object each, `step` bytes apart.
  void Add(uint64_t offset, uint64_t len, uint64_t n, uint64_t step) {
    for (uint64_t i = 0; i < n; ++i) {
      const uint64_t id = records_.size() + 1;
      records_.push_back({.sequence = id,
                          .offset = offset + i * step,
                          .len = len,
                          .chunk_id = ObjectId(id),
                          .object_inode = kFile,
                          .object_size = len});
    }
  }
  std::vector<Merge> Merges(bool asked_for) {
    return PlanCompaction({}, kFile, records_, 0,
                          asked_for ? CompactionGoal::kAskedFor : CompactionGoal::kFewRecords)
        .merges;
  }

  std::vector<meta::ChunkRecord> records_;
};

TEST_F(CompactionPlanTest, TheBackgroundRewritesOnlyCrowdedBlocks) {
  Add(0, kBlockSize, 16, kBlockSize);
  Add(100, 100, 16, kBlockSize);
  EXPECT_TRUE(Merges(false).empty());
  Add(3 * kBlockSize, 100, 2000, 1000);
  ASSERT_EQ(Merges(false).size(), 1u);
  EXPECT_EQ(Merges(false)[0].records.size(), 2002u);
  EXPECT_EQ(Merges(true).size(), 16u);
}

TEST_F(CompactionPlanTest, BlocksWithLittleInThemShareAnObject) {
  for (uint64_t block = 0; block < 16; ++block) Add(block * kBlockSize, 100, 10, 100);
  ASSERT_EQ(Merges(false).size(), 1u);
  EXPECT_EQ(Merges(false)[0].objects.size(), 1u);
}

TEST_F(CompactionPlanTest, ScatteredRecordsStayAndAreNotLookedAtAfterEachWrite) {
  Add(0, 100, 5000, 1000);
  EXPECT_TRUE(Merges(false).empty());
  for (auto& r : records_) r.chunk_id = ObjectId(1);  // as a compaction leaves them
  EXPECT_TRUE(Merges(true).empty());
  EXPECT_FALSE(WorthCompacting({.records = 5001}, 0, /*left=*/5000));
  EXPECT_TRUE(WorthCompacting({.records = 7000}, 0, /*left=*/5000));
}

TEST_F(CompactionPlanTest, AskedForItAlsoSavesObjectsAlone) {
  Add(0, 8192, 10, 16384);
  EXPECT_TRUE(Merges(/*asked_for=*/false).empty());
  ASSERT_EQ(Merges(/*asked_for=*/true).size(), 1u);
  EXPECT_EQ(Merges(/*asked_for=*/true).front().objects.size(), 1u);
}

TEST_F(CompactionPlanTest, WhatIsLeftOfACopyIsMovedButNoPackedFile) {
  Add(0, 10'000, 1, 0);
  records_[0].object_inode = InodeId(6);
  records_[0].object_size = kBlockSize;
  EXPECT_EQ(PlanCompaction({}, kFile, records_, 0, CompactionGoal::kSpace).moves.size(), 1u);
  records_[0].object_offset = 50'000;
  EXPECT_TRUE(PlanCompaction({}, kFile, records_, 0, CompactionGoal::kAskedFor).moves.empty());
  Add(kBlockSize, kBlockSize, 1, 0);  // a large file's few pages share objects, too
  EXPECT_TRUE(PlanCompaction({}, kFile, records_, 0, CompactionGoal::kFewRecords).moves.empty());
  EXPECT_EQ(PlanCompaction({}, kFile, records_, 0, CompactionGoal::kAskedFor).moves.size(), 1u);
}

TEST_F(CompactionPlanTest, AChunkThatIsStillWrittenIsNotRewrittenForItsRecords) {
  Add(0, kBlockSize, 1, 0);
  Add(4096, 4096, 200, 8192);
  EXPECT_EQ(Merges(/*asked_for=*/false).size(), 1u);
  EXPECT_TRUE(PlanCompaction({}, kFile, records_, 0, CompactionGoal::kSpace).merges.empty());
}

}  // namespace
}  // namespace curvefs::data
