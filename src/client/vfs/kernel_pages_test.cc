#include "client/vfs/kernel_pages.h"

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

class KernelPagesTest : public testing::Test {
 protected:
  KernelPagesTest() {
    EXPECT_FALSE(pages_.Open(At(7), kFirst)) << "the version of the kernel's pages is unknown";
    pages_.ConfirmOpen(kFirst);
  }
  KernelPages pages_;
};

TEST_F(KernelPagesTest, KeepsPagesWhileTheInodeIsIdle) {
  pages_.Close();
  EXPECT_TRUE(KernelPages(pages_.Save()).Open(At(7), kSecond));
  EXPECT_FALSE(KernelPages(pages_.Save()).Open(At(8), kSecond));
  pages_.Invalidate();
  EXPECT_FALSE(KernelPages(pages_.Save()).Open(At(7), kSecond));
}

TEST_F(KernelPagesTest, OnlyARecentFillByAnotherThreadRacesWithAWrite) {
  const SteadyTime now{std::chrono::hours(1)};
  const auto races = [&](uint32_t reader, uint32_t writer, uint64_t offset, Duration age) {
    pages_.NoteFilled({0, 4096}, reader, now - age);
    return pages_.TakeRacingFill({offset, offset + 10}, writer, now);
  };
  EXPECT_TRUE(races(1, 2, 0, {}));
  EXPECT_FALSE(pages_.TakeRacingFill({0, 10}, 2, now)) << "the fill preceded the previous write";
  EXPECT_TRUE(races(0, 0, 0, {}));
  EXPECT_FALSE(races(1, 1, 0, {}));
  EXPECT_FALSE(races(1, 2, 4096, {}));
  EXPECT_FALSE(races(1, 2, 0, std::chrono::seconds(1)));
}

TEST_F(KernelPagesTest, WarnsOnlyOfTruncationsByOtherMounts) {
  const auto warns = [&](const meta::Inode& now) {
    return pages_.TakeResizeWarning(*pages_.FindStalePages(now));
  };
  pages_.NoteWatched();
  pages_.BeginTruncation(10);
  EXPECT_FALSE(warns(At(8, 10))) << "another thread has seen the result before the reply";
  pages_.NoteTruncated(10, 8);
  pages_.EndTruncation({});
  pages_.ExpectLength(100);  // From attributes that were fetched before the truncation.
  EXPECT_FALSE(warns(At(8, 10)));
  pages_.BeginTruncation(5);
  pages_.NoteTruncated(5, 10);
  pages_.EndTruncation({});
  pages_.ExpectLength(100);
  EXPECT_TRUE(warns(At(10, 5))) << "another mount has created version 9";
}

TEST_F(KernelPagesTest, LengthMustNotGrowOverStalePages) {
  EXPECT_FALSE(pages_.GrowsOverStalePages(At(7, 200)));
  EXPECT_FALSE(pages_.GrowsOverStalePages(At(8, 50)));
  EXPECT_TRUE(pages_.GrowsOverStalePages(At(8, 200)));
  pages_.NotePagesInvalidated(pages_.FindStalePages(At(8, 200)).value());
  EXPECT_FALSE(pages_.GrowsOverStalePages(At(8, 200)));
}

TEST_F(KernelPagesTest, ReadOfALaterVersionIsATruncationOnlyIfItEndsEarlier) {
  pages_.ExpectLength(200);
  const StalePages grown = pages_.FindStalePages(At(8, 200)).value();
  for (const auto& [version, end] : {std::pair<uint64_t, uint64_t>(9, 200), {10, 150}}) {
    KernelPages::ShortRead read{.range = {0, 4096}, .end = end, .version = version};
    pages_.BeginShortRead(&read);
    pages_.AdmitShortRead(read, {});
    EXPECT_EQ(pages_.TruncatedSince(grown), end < 200);
  }
}

TEST_F(KernelPagesTest, TruncationBecomesAGrowthWhenAnOlderReadFindsASmallerLength) {
  const auto stale = pages_.FindStalePages(At(9, 60)).value();
  ASSERT_EQ(stale.truncated_from, 100u);
  EXPECT_FALSE(pages_.HasBecomeGrowth(stale));
  KernelPages::ShortRead read{.range = {0, 4096}, .end = 40, .version = 8};
  pages_.BeginShortRead(&read);
  pages_.AdmitShortRead(read, {});
  EXPECT_TRUE(pages_.HasBecomeGrowth(stale));
  pages_.NoteAttributes(At(10, 20));
  EXPECT_FALSE(pages_.HasBecomeGrowth(stale)) << "a newer length must not be undone";
}

TEST_F(KernelPagesTest, AnyLengthIsAGrowthWhenTheKernelsIsUnknown) {
  pages_.ForgetLength();
  EXPECT_TRUE(pages_.GrowsOverStalePages(At(7)));
  EXPECT_TRUE(pages_.FindStalePages(At(7)).value().grows);
}

TEST_F(KernelPagesTest, IdleInodeRetainsALowerBoundOfTheKernelsLength) {
  pages_.Close();
  KernelPages idle(pages_.Save());
  EXPECT_EQ(idle.length(), 100u);
  idle.NoteAttributes(At(8, 40));
  EXPECT_LE(KernelPages(idle.Save()).length(), 40u);
}

TEST_F(KernelPagesTest, ShortReadBelowTheKernelsLengthIsRefusedOnce) {
  const SteadyTime now(std::chrono::hours(1));
  KernelPages::ShortRead read{.range = {0, 4096}, .end = 100, .version = 7};
  pages_.BeginShortRead(&read);
  EXPECT_TRUE(pages_.AdmitShortRead(read, now));
  EXPECT_EQ(pages_.QuietTime(0, now), Duration());
  read.end = 40;
  read.version = 8;
  EXPECT_FALSE(pages_.AdmitShortRead(read, now));
  EXPECT_TRUE(pages_.AdmitShortRead(read, now));
  EXPECT_GT(pages_.QuietTime(0, now), Duration());
  EXPECT_EQ(pages_.max_length(), 40u);
}

TEST_F(KernelPagesTest, FileIsContendedOnlyWhileOtherMountsKeepChangingIt) {
  for (uint64_t version = 8; version < 11; ++version) {
    EXPECT_FALSE(pages_.IsContended(At(version), Timestamp()));
    pages_.Close();
    pages_.Open(At(version), kFirst);
  }
  EXPECT_TRUE(pages_.IsContended(At(10), Timestamp()));
  EXPECT_FALSE(pages_.IsContended(At(10), Timestamp::From(60, 0)));
}

TEST_F(KernelPagesTest, DoesNotKeepPagesUntilEarlierOpenIsConfirmed) {
  pages_.Close();
  EXPECT_FALSE(pages_.Open(At(8), kFirst));
  EXPECT_FALSE(pages_.Open(At(8), kSecond)) << "the reply to the first open may be in flight";
  pages_.ConfirmOpen(kFirst);
  EXPECT_FALSE(pages_.Open(At(8), kThird)) << "the reply to the second open may be in flight";
  pages_.ConfirmOpen(kThird);
  EXPECT_TRUE(pages_.Open(At(8), kFirst));
}

TEST_F(KernelPagesTest, PagesOfOpenFileAreStaleUntilInvalidated) {
  EXPECT_FALSE(pages_.FindStalePages(At(7)));
  EXPECT_FALSE(pages_.Open(At(8), kSecond));
  pages_.NoteAttributes(At(8));
  pages_.NotePagesInvalidated(pages_.FindStalePages(At(8)).value());
  EXPECT_FALSE(pages_.FindStalePages(At(8)));
}

TEST_F(KernelPagesTest, OwnCommitDoesNotHideForeignCommit) {
  pages_.NoteOwnVersions({7, 8});
  EXPECT_FALSE(pages_.FindStalePages(At(8)));
  pages_.NoteOwnVersions({9, 10});
  EXPECT_TRUE(pages_.FindStalePages(At(10)));
}

TEST_F(KernelPagesTest, InvalidationDuringDropKeepsPagesStale) {
  const auto stale = pages_.FindStalePages(At(8)).value();
  pages_.Invalidate();
  pages_.NotePagesInvalidated(stale);
  EXPECT_TRUE(pages_.FindStalePages(At(8)));
  EXPECT_FALSE(pages_.Open(At(8), kSecond));
}

TEST_F(KernelPagesTest, DetectsTruncationOnlyByNewerVersion) {
  EXPECT_TRUE(pages_.FindStalePages(At(8, 50)).value().truncated_from > 0);
  pages_.NoteAttributes(At(9, 60));
  EXPECT_FALSE(pages_.FindStalePages(At(8, 50)).value().truncated_from > 0);
  EXPECT_FALSE(pages_.FindStalePages(At(10, 70)).value().truncated_from > 0);
}

TEST_F(KernelPagesTest, TracksLengthRaisedAfterTruncation) {
  const auto stale = pages_.FindStalePages(At(8)).value();
  pages_.NoteAttributes(At(9, 0));
  EXPECT_TRUE(pages_.TruncatedSince(stale));
  pages_.NotePagesInvalidated(stale);
  EXPECT_TRUE(pages_.FindStalePages(At(9, 0)).value().truncated_from > 0);
}

TEST(KernelPages, NewFileIsTruncatedWhenWritesAreDiscarded) {
  KernelPages pages;
  pages.Open(At(0, 0), kFirst);
  pages.NoteAttributes(At(0, 0));
  pages.NoteGrowth(1000);
  pages.Close();
  pages.Open(At(0, 0), kSecond);
  pages.Invalidate();
  EXPECT_TRUE(pages.FindStalePages(At(0, 0)).value().truncated_from > 0);
}

TEST_F(KernelPagesTest, WrittenRangesAreStaleOnlyAfterRead) {
  pages_.NoteWrite({0, 1}, false);
  EXPECT_FALSE(pages_.FindStalePages(At(7)));
  pages_.NoteRead(100);
  pages_.NoteWrite({1, 2}, false);
  const auto stale = pages_.FindStalePages(At(7)).value();
  pages_.NoteWrite({5, 6}, true);
  pages_.NotePagesInvalidated(stale);
  EXPECT_EQ(pages_.FindStalePages(At(7)).value().ranges, (std::vector<data::Range>{{5, 6}}));
  EXPECT_FALSE(stale.only_appended);
  EXPECT_TRUE(pages_.FindStalePages(At(7)).value().only_appended);
  pages_.Close();
  EXPECT_FALSE(pages_.Open(At(7), kSecond));
}

TEST(KernelPages, ReadersGetOldMtimeForLimitedTimeAfterWrite) {
  KernelPages pages;
  meta::Inode inode = At(7);
  inode.mtime = {5};
  pages.Open(inode, kFirst);
  pages.NoteRead(4096);
  inode.mtime = {6};
  EXPECT_FALSE(pages.MtimeForReader(inode));
  pages.NoteWrite({0, 1}, false);
  EXPECT_EQ(pages.MtimeForReader(inode), Timestamp{5});
  EXPECT_FALSE(pages.MtimeForReader(inode));
}

TEST_F(KernelPagesTest, AttributesAreUncacheableJustAfterATruncation) {
  const SteadyTime seen = SteadyTime() + std::chrono::hours(1);
  pages_.NoteWatched();
  EXPECT_FALSE(pages_.AwaitsShortRead(At(8, 100), seen));
  EXPECT_TRUE(pages_.AwaitsShortRead(At(9, 0), seen));
  EXPECT_TRUE(pages_.AwaitsShortRead(At(9, 0), seen + KernelPages::kResumeTime));
  EXPECT_FALSE(pages_.AwaitsShortRead(At(9, 0), seen + 2 * KernelPages::kResumeTime));
}

TEST_F(KernelPagesTest, OvershootLastsUntilTheKernelHasAppliedTheReply) {
  const SteadyTime appended = SteadyTime() + std::chrono::hours(1);
  const Duration step = KernelPages::kResumeTime / 2;
  pages_.NoteOvershoot(appended);
  pages_.BeginInvalidation();
  pages_.EndInvalidation(/*spares_reads=*/true, appended + 3 * step);
  EXPECT_TRUE(pages_.Overshoots(appended + 4 * step));
  EXPECT_FALSE(pages_.Overshoots(appended + 5 * step));
}

TEST(KernelPagesWarningTest, WarnsIfOwnTruncationHidesGrowthFromReader) {
  for (const bool grows : {false, true}) {
    KernelPages pages;
    meta::Inode inode;
    inode.length = 40;
    pages.NoteAttributes(inode);
    pages.BeginTruncation(10);
    if (grows) inode.length = 300;
    pages.Open(inode, 1);
    pages.NoteWatched();
    pages.Close();
    EXPECT_EQ(pages.EndTruncation({}), grows);
  }
}

}  // namespace
}  // namespace curvefs::vfs
