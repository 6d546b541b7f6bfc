#include "vfs/page_cache_tracker.h"

#include <gtest/gtest.h>

namespace curvefs::vfs {
namespace {

constexpr InodeId kCachedFile{5};
constexpr HandleId kFirst{1}, kSecond{2}, kThird{3};

meta::Inode At(uint64_t version, uint64_t length = 100) {
  meta::Inode inode;
  inode.id = kCachedFile;
  inode.version = version;
  inode.length = length;
  return inode;
}

class PageCacheTrackerTest : public testing::Test {
 protected:
  PageCacheTrackerTest() {
    EXPECT_FALSE(pages_.Open(At(7), kFirst)) << "the version of the kernel's pages is unknown";
    pages_.ConfirmOpen(kCachedFile, kFirst);
  }
  PageCacheTracker pages_;
};

TEST_F(PageCacheTrackerTest, KeepsPagesUntilInodeIsForgotten) {
  pages_.Close(kCachedFile);
  EXPECT_TRUE(pages_.Open(At(7), kSecond));
  pages_.Close(kCachedFile);
  pages_.Forget(kCachedFile);
  EXPECT_FALSE(pages_.Open(At(7), kThird));
}

TEST_F(PageCacheTrackerTest, DoesNotKeepPagesUntilEarlierOpenIsConfirmed) {
  pages_.Close(kCachedFile);
  EXPECT_FALSE(pages_.Open(At(8), kFirst));
  EXPECT_FALSE(pages_.Open(At(8), kSecond)) << "the reply to the first open may be in flight";
  pages_.ConfirmOpen(kCachedFile, kFirst);
  EXPECT_FALSE(pages_.Open(At(8), kThird)) << "the reply to the second open may be in flight";
  pages_.ConfirmOpen(kCachedFile, kThird);
  EXPECT_TRUE(pages_.Open(At(8), kFirst));
}

TEST_F(PageCacheTrackerTest, PagesOfOpenFileAreStaleUntilInvalidated) {
  EXPECT_FALSE(pages_.FindStalePages(At(7)));
  EXPECT_FALSE(pages_.Open(At(8), kSecond));
  pages_.NoteAttributes(At(8));
  pages_.NotePagesInvalidated(pages_.FindStalePages(At(8)).value());
  EXPECT_FALSE(pages_.FindStalePages(At(8)));
}

TEST_F(PageCacheTrackerTest, OwnCommitDoesNotHideForeignCommit) {
  pages_.EndCommit(kCachedFile, 8);
  EXPECT_FALSE(pages_.FindStalePages(At(8)));
  pages_.EndCommit(kCachedFile, 10);
  EXPECT_TRUE(pages_.FindStalePages(At(10)));
}

TEST_F(PageCacheTrackerTest, InvalidationDuringDropKeepsPagesStale) {
  const auto stale = pages_.FindStalePages(At(8)).value();
  pages_.Invalidate(kCachedFile);
  pages_.NotePagesInvalidated(stale);
  EXPECT_TRUE(pages_.FindStalePages(At(8)));
  EXPECT_FALSE(pages_.Open(At(8), kSecond));
}

TEST_F(PageCacheTrackerTest, LostMutationsInvalidatePagesOnce) {
  pages_.NoteLost(1);
  pages_.NotePagesInvalidated(pages_.FindStalePages(At(7)).value());
  pages_.NoteLost(1);
  EXPECT_FALSE(pages_.FindStalePages(At(7)));
}

TEST_F(PageCacheTrackerTest, DetectsTruncationOnlyByNewerVersion) {
  EXPECT_TRUE(pages_.FindStalePages(At(8, 50)).value().truncated_from > 0);
  pages_.NoteAttributes(At(9, 60));
  EXPECT_FALSE(pages_.FindStalePages(At(8, 50)).value().truncated_from > 0);
  EXPECT_FALSE(pages_.FindStalePages(At(10, 70)).value().truncated_from > 0);
}

TEST_F(PageCacheTrackerTest, TracksLengthRaisedAfterTruncation) {
  const auto stale = pages_.FindStalePages(At(8)).value();
  pages_.NoteAttributes(At(9, 0));
  EXPECT_TRUE(pages_.TruncatedSince(stale));
  pages_.NotePagesInvalidated(stale);
  EXPECT_TRUE(pages_.FindStalePages(At(9, 0)).value().truncated_from > 0);
}

TEST(PageCacheTracker, NewFileIsTruncatedWhenWritesAreDiscarded) {
  PageCacheTracker pages;
  pages.Open(At(0, 0), kFirst);
  pages.NoteAttributes(At(0, 0));
  pages.NoteGrowth(kCachedFile, 1000);
  pages.Close(kCachedFile);
  pages.Open(At(0, 0), kSecond);
  pages.Invalidate(kCachedFile);
  EXPECT_TRUE(pages.FindStalePages(At(0, 0)).value().truncated_from > 0);
}

TEST_F(PageCacheTrackerTest, WrittenRangesAreStaleOnlyAfterRead) {
  pages_.NoteWrite(kCachedFile, {0, 1}, false);
  EXPECT_FALSE(pages_.FindStalePages(At(7)));
  pages_.NoteRead(kCachedFile, 100);
  pages_.NoteWrite(kCachedFile, {1, 2}, false);
  const auto stale = pages_.FindStalePages(At(7)).value();
  pages_.NoteWrite(kCachedFile, {5, 6}, true);
  pages_.NotePagesInvalidated(stale);
  EXPECT_EQ(pages_.FindStalePages(At(7)).value().ranges, (std::vector<data::Range>{{5, 6}}));
  EXPECT_FALSE(stale.only_appended);
  EXPECT_TRUE(pages_.FindStalePages(At(7)).value().only_appended);
  pages_.Close(kCachedFile);
  EXPECT_FALSE(pages_.Open(At(7), kSecond));
}

TEST(PageCacheTracker, ReadersGetOldMtimeForLimitedTimeAfterWrite) {
  PageCacheTracker pages;
  meta::Inode inode = At(7);
  inode.mtime = {5};
  pages.Open(inode, kFirst);
  pages.NoteRead(kCachedFile, 4096);
  inode.mtime = {6};
  EXPECT_FALSE(pages.MtimeForReader(inode));
  pages.NoteWrite(kCachedFile, {0, 1}, false);
  EXPECT_EQ(pages.MtimeForReader(inode), Timestamp{5});
  EXPECT_FALSE(pages.MtimeForReader(inode));
}

}  // namespace
}  // namespace curvefs::vfs
