#include "client/data/page_origins.h"

#include <gtest/gtest.h>

namespace curvefs::data {
namespace {

const uint64_t kPage = PageOrigins::page_bytes();

std::string With(std::string page, size_t at, std::string_view bytes) {
  return page.replace(at, bytes.size(), bytes);
}

class PageOriginsTest : public testing::Test {
 protected:
  // Returns the offset of a page that is beyond those with copies.
  uint64_t ReadManyPages() {
    constexpr uint64_t kPages = 2000;
    for (uint64_t i = 0; i < kPages; ++i) Read(i * kPage);
    return (kPages - 1) * kPage;
  }
  void Read(uint64_t offset) { origins_.NoteRead({offset, offset + kPage}, {BufferSlice::CopyOf(old_)}); }
  std::optional<std::string> Merge(uint64_t offset, const std::string& ours, const std::string& theirs) {
    origins_.NoteWriteback({offset, offset + kPage}, {});
    return origins_.Merge(offset, ours, theirs);
  }

  const std::string old_ = std::string(kPage, '.'), zeros_ = std::string(kPage, '\0');
  std::atomic<uint64_t> used_bytes_ = 0;
  PageOrigins origins_{/*version=*/7, used_bytes_};
};

TEST_F(PageOriginsTest, CopyMergesInterleavedChanges) {
  Read(0);
  EXPECT_EQ(Merge(0, With(old_, 0, "a.a.x"), With(old_, 0, ".b.by")), With(old_, 0, "ababx"));
}

TEST_F(PageOriginsTest, HashMergesADividedPageButNeverGuessesWrongly) {
  const uint64_t offset = ReadManyPages();
  EXPECT_EQ(Merge(offset, With(old_, 0, "aa"), With(old_, 9, "bb")), With(With(old_, 0, "aa"), 9, "bb"));
  EXPECT_EQ(Merge(offset, With(old_, 9, "aa"), With(old_, 0, "bb")), With(With(old_, 9, "aa"), 0, "bb"));
  EXPECT_EQ(Merge(offset, With(old_, 0, "a.a."), old_), With(old_, 0, "a.a."));
  EXPECT_EQ(Merge(offset, With(old_, 0, "a.a."), With(old_, 0, ".b.b")), std::nullopt);
}

TEST_F(PageOriginsTest, HoleNeedsNoCopy) {
  const uint64_t offset = ReadManyPages() + kPage;
  origins_.NoteRead({offset, offset + kPage}, {});
  EXPECT_EQ(Merge(offset, With(With(zeros_, 0, "a"), 2, "a"), With(With(zeros_, 1, "b"), 3, "b")),
            With(zeros_, 0, "abab"));
}

TEST_F(PageOriginsTest, UnknownOriginMergesOnlyEqualPages) {
  EXPECT_EQ(Merge(0, old_, old_), old_);
  EXPECT_EQ(Merge(0, With(old_, 0, "a"), old_), std::nullopt);
}

TEST_F(PageOriginsTest, BufferedWriteWinsOnceEvenIfItChangesNothing) {
  Read(0);
  origins_.NoteWrite(1, BufferSlice::CopyOf("."), /*direct=*/false);
  const Range buffered{1, 2};
  origins_.NoteWriteback({0, kPage}, {&buffered, 1});
  origins_.NoteFlushing({0, kPage});
  origins_.NoteWrite(2, BufferSlice::CopyOf("c"), /*direct=*/false);  // It is not part of this flush.
  EXPECT_EQ(origins_.Merge(0, With(old_, 0, "a"), With(old_, 1, "bb")), With(old_, 0, "a.b"));
  origins_.NoteCommitted(0, With(old_, 0, "a"), /*rewritten=*/true);
  origins_.NoteStored({0, kPage});
  origins_.NoteFlushing({0, kPage});
  EXPECT_EQ(origins_.Merge(0, With(old_, 0, "a.c"), With(old_, 0, "ddd")), With(old_, 0, "ddc"));
}

TEST_F(PageOriginsTest, CommittedPageIsTheNextOrigin) {
  Read(0);
  const std::string first = With(old_, 0, "a");
  ASSERT_EQ(Merge(0, first, old_), first);
  origins_.NoteCommitted(0, first, /*rewritten=*/false);
  EXPECT_FALSE(origins_.HasMappedPages());
  EXPECT_EQ(Merge(0, With(first, 1, "a"), With(old_, 0, "b")), With(old_, 0, "ba"));
}

TEST_F(PageOriginsTest, OnlyAnotherMountSkipsAVersion) {
  origins_.NoteOwnVersion(8);
  origins_.NoteCommittedVersion(8);
  EXPECT_EQ(origins_.unshared_version(), 8u);
  origins_.NoteOwnVersion(10);
  EXPECT_EQ(origins_.unshared_version(), std::nullopt);
}

TEST_F(PageOriginsTest, MemoryIsBoundedAndReleased) {
  {
    PageOrigins other(1, used_bytes_);
    for (uint64_t offset = 0; offset < 200'000 * 32 * kPage; offset += 32 * kPage)
      other.NoteRead({offset, offset + kPage}, {});
    EXPECT_GT(used_bytes_, PageOrigins::kMaxBytes / 2);
    EXPECT_LE(used_bytes_, PageOrigins::kMaxBytes);
  }
  EXPECT_EQ(used_bytes_, 0u);
}

}  // namespace
}  // namespace curvefs::data
