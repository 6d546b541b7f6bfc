#include "vfs/page_cache_tracker.h"

#include <gtest/gtest.h>

namespace curvefs::vfs {
namespace {

constexpr InodeId kFile{5};
constexpr HandleId kFirst{1}, kSecond{2}, kThird{3};

meta::Inode At(uint64_t version, uint64_t length = 100) {
  meta::Inode inode;
  inode.id = kFile;
  inode.version = version;
  inode.length = length;
  return inode;
}

class KeptPagesTest : public testing::Test {
 protected:
  KeptPagesTest() {
    EXPECT_FALSE(pages_.Open(At(7), kFirst)) << "whatever the kernel has, it is of an unknown version";
    pages_.Seen(kFile, kFirst);
  }
  PageCacheTracker pages_;
};

TEST_F(KeptPagesTest, AreKeptWhileTheFileIsTheSameAndTheKernelKnowsIt) {
  pages_.Close(kFile);
  EXPECT_TRUE(pages_.Open(At(7), kSecond));
  pages_.Close(kFile);
  pages_.Forget(kFile);
  EXPECT_FALSE(pages_.Open(At(7), kThird));
}

TEST_F(KeptPagesTest, AreNotCountedOnBeforeTheKernelHasDroppedTheOldOnes) {
  pages_.Close(kFile);
  EXPECT_FALSE(pages_.Open(At(8), kFirst));
  EXPECT_FALSE(pages_.Open(At(8), kSecond)) << "the answer to the first open may be on its way";
  pages_.Seen(kFile, kFirst);
  EXPECT_FALSE(pages_.Open(At(8), kThird)) << "now it is the second's";
  pages_.Seen(kFile, kThird);
  EXPECT_TRUE(pages_.Open(At(8), kFirst));
}

TEST_F(KeptPagesTest, OfAnOpenFileAreOldUntilTheyAreSaidToBeDropped) {
  EXPECT_FALSE(pages_.Newer(At(7)));
  EXPECT_FALSE(pages_.Open(At(8), kSecond));
  pages_.Told(At(8));
  pages_.Reached(pages_.Newer(At(8)).value());
  EXPECT_FALSE(pages_.Newer(At(8)));
}

TEST_F(KeptPagesTest, OwnCommitsHideNoOthers) {
  pages_.Stored(kFile, 8);
  EXPECT_FALSE(pages_.Newer(At(8)));
  pages_.Stored(kFile, 10);
  EXPECT_TRUE(pages_.Newer(At(10)));
}

TEST_F(KeptPagesTest, WhatIsSpoiledWhileTheyAreDroppedStaysSo) {
  const auto content = pages_.Newer(At(8)).value();
  pages_.Spoil(kFile);
  pages_.Reached(content);
  EXPECT_TRUE(pages_.Newer(At(8)));
  EXPECT_FALSE(pages_.Open(At(8), kSecond));
}

TEST_F(KeptPagesTest, VersionsMeanNothingAfterChangesWereLost) {
  pages_.NoteLost(1);
  pages_.Reached(pages_.Newer(At(7)).value());
  pages_.NoteLost(1);
  EXPECT_FALSE(pages_.Newer(At(7)));
}

TEST_F(KeptPagesTest, AFileIsCutIfItIsShorterAndNewerThanTheKernelWasTold) {
  EXPECT_TRUE(pages_.Newer(At(8, 50)).value().cut_from > 0);
  pages_.Told(At(9, 60));
  EXPECT_FALSE(pages_.Newer(At(8, 50)).value().cut_from > 0);
  EXPECT_FALSE(pages_.Newer(At(10, 70)).value().cut_from > 0);
}

TEST_F(KeptPagesTest, ALengthThatWasRaisedTooLateCountsAsTheKernels) {
  const auto content = pages_.Newer(At(8)).value();
  pages_.Told(At(9, 0));
  EXPECT_TRUE(pages_.CutSince(content));
  pages_.Reached(content);
  EXPECT_TRUE(pages_.Newer(At(9, 0)).value().cut_from > 0);
}

TEST(PageCacheTracker, ANewFileIsCutWhenItsWritesAreLetGoOf) {
  PageCacheTracker pages;
  pages.Open(At(0, 0), kFirst);
  pages.Told(At(0, 0));
  pages.Grown(kFile, 1000);
  pages.Close(kFile);
  pages.Open(At(0, 0), kSecond);
  pages.Spoil(kFile);
  EXPECT_TRUE(pages.Newer(At(0, 0)).value().cut_from > 0);
}

TEST_F(KeptPagesTest, ThoseThatWereWrittenGoIfAnyWereFetched) {
  pages_.Wrote(kFile, {0, 1}, false);
  EXPECT_FALSE(pages_.Newer(At(7)));
  pages_.Fetched(kFile, 100);
  pages_.Wrote(kFile, {1, 2}, false);
  const auto content = pages_.Newer(At(7)).value();
  pages_.Wrote(kFile, {5, 6}, true);
  pages_.Reached(content);
  EXPECT_EQ(pages_.Newer(At(7)).value().only, (std::vector<data::Range>{{5, 6}}));
  EXPECT_FALSE(content.only_appended);
  EXPECT_TRUE(pages_.Newer(At(7)).value().only_appended);
  pages_.Close(kFile);
  EXPECT_FALSE(pages_.Open(At(7), kSecond));
}

TEST(PageCacheTracker, ReadersGetTheOldTimeOnlyAfterAWriteAndWhileThatPays) {
  PageCacheTracker pages;
  meta::Inode inode = At(7);
  inode.mtime = {5};
  pages.Open(inode, kFirst);
  pages.Fetched(kFile, 4096);
  inode.mtime = {6};
  EXPECT_FALSE(pages.TimeForReader(inode));
  pages.Wrote(kFile, {0, 1}, false);
  EXPECT_EQ(pages.TimeForReader(inode), Timestamp{5});
  EXPECT_FALSE(pages.TimeForReader(inode));
}

}  // namespace
}  // namespace curvefs::vfs
