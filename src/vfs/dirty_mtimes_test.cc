#include "vfs/dirty_mtimes.h"

#include <gtest/gtest.h>

namespace curvefs::vfs {
namespace {

constexpr InodeId kWrittenFile{7};
constexpr Timestamp kOne{100}, kTwo{200};

TEST(DirtyMtimes, AreHeldUntilCommitted) {
  DirtyMtimes times;
  EXPECT_EQ(times.Get(kWrittenFile), std::nullopt);
  EXPECT_EQ(times.Record(kWrittenFile, kOne), std::nullopt);
  EXPECT_EQ(times.Get(kWrittenFile), kOne);
  times.MarkCommitted(kWrittenFile, kOne);
  EXPECT_EQ(times.Get(kWrittenFile), std::nullopt);
}

TEST(DirtyMtimes, LaterWriteSurvivesCommit) {
  DirtyMtimes times;
  times.Record(kWrittenFile, kOne);
  EXPECT_EQ(times.Record(kWrittenFile, kTwo), kOne);
  times.MarkCommitted(kWrittenFile, kOne);
  EXPECT_EQ(times.Get(kWrittenFile), kTwo);
}

TEST(DirtyMtimes, FailedWriteRestoresPreviousTime) {
  DirtyMtimes times;
  times.Restore(kWrittenFile, times.Record(kWrittenFile, kOne));
  EXPECT_EQ(times.Get(kWrittenFile), std::nullopt);
  times.Record(kWrittenFile, kOne);
  times.Restore(kWrittenFile, times.Record(kWrittenFile, kTwo));
  EXPECT_EQ(times.Get(kWrittenFile), kOne);
  EXPECT_EQ(times.Forget(kWrittenFile), kOne);
  EXPECT_EQ(times.Forget(kWrittenFile), std::nullopt);
}

TEST(DirtyMtimes, OnlyPublishedTimeIsVisible) {
  DirtyMtimes times;
  times.Record(kWrittenFile, kOne);
  EXPECT_EQ(times.GetPublished(kWrittenFile), std::nullopt);
  EXPECT_TRUE(times.Publish(kWrittenFile, kOne));
  times.Record(kWrittenFile, kTwo);
  EXPECT_EQ(times.GetPublished(kWrittenFile), kOne);
  EXPECT_TRUE(times.Publish(kWrittenFile, kTwo));
  EXPECT_EQ(times.GetPublished(kWrittenFile), kTwo);
  times.MarkCommitted(kWrittenFile, kTwo);
  EXPECT_FALSE(times.Publish(kWrittenFile, kTwo)) << "the commit may not have included this write";
}

TEST(DirtyMtimes, EachWriteGetsDistinctTime) {
  DirtyMtimes times;
  EXPECT_EQ(times.Next(kWrittenFile, kOne), kOne) << "otherwise files created later would look older";
  times.Record(kWrittenFile, kOne);
  EXPECT_GT(times.Next(kWrittenFile, kOne), kOne);
  EXPECT_EQ(times.Next(kWrittenFile, kTwo), kTwo);
}

}  // namespace
}  // namespace curvefs::vfs
