#include "client/vfs/zeroed_tails.h"

#include <gtest/gtest.h>

#include <string>

#include "client/data/page_origins.h"

namespace curvefs::vfs {
namespace {

// Returns the bytes that a writeback of `page` stores, with "-" for the others. A "0" stands for a zero.
std::string StoredBytes(const ZeroedTails& tails, const std::string& page) {
  std::string bytes = page, stored(page.size(), '-');
  std::ranges::replace(bytes, '0', '\0');
  for (const data::Range& part : tails.ListStoredParts(0, bytes))
    stored.replace(part.begin, part.size(), page.substr(part.begin, part.size()));
  return stored;
}

TEST(ZeroedTails, IgnoresZerosOnlyInTheBytesThatAnExtensionHasNotPublished) {
  ZeroedTails tails;
  tails.SetLength(4);
  tails.BeginExtension();
  tails.NoteLength(8, 1);
  tails.NoteLength(1, 1);
  EXPECT_TRUE(tails.IsPremature(8));
  EXPECT_FALSE(tails.NoteWriteback(4)) << "the extension drops the page";
  EXPECT_EQ(StoredBytes(tails, "h0h000x0"), "h0h0--x-");
  tails.NotePublished(6);
  EXPECT_EQ(StoredBytes(tails, "h0h00000"), "h0h000--");
  tails.EndExtension(8);
  EXPECT_EQ(StoredBytes(tails, "h0h00000"), "h0h00000");
}

TEST(ZeroedTails, StoresAllZerosIfTheOldLengthIsUnknown) {
  ZeroedTails tails;
  tails.BeginExtension();
  EXPECT_EQ(StoredBytes(tails, "h000"), "h000");
}

TEST(ZeroedTails, AShortWritebackMarksThePageUntilItIsReadAgain) {
  ZeroedTails tails;
  tails.SetLength(8);
  EXPECT_FALSE(tails.NoteWriteback(2)) << "a truncation adds only zeros";
  tails.NoteWrite({2, 4});
  EXPECT_FALSE(tails.NoteWriteback(4));
  EXPECT_TRUE(tails.NoteWriteback(2));
  tails.NoteFilled({4096, 8192});
  EXPECT_EQ(StoredBytes(tails, "h000x0"), "h0--x0");
  tails.NoteWrite({3, 4});
  EXPECT_EQ(StoredBytes(tails, "h000x0"), "h0-0x0");
  tails.NoteFilled({0, 4096});
  EXPECT_EQ(StoredBytes(tails, "h000x0"), "h000x0");
}

TEST(ZeroedTails, RecognizesAWriteThatExtendsAMappedPage) {
  const uint64_t page = data::PageOrigins::page_bytes();
  ZeroedTails tails;
  tails.SetLength(4);
  EXPECT_FALSE(tails.ExtendsMappedPage({4, 8}));
  tails.NoteWriteback(4);
  EXPECT_TRUE(tails.ExtendsMappedPage({4, 8}));
  EXPECT_FALSE(tails.ExtendsMappedPage({0, 4}));
  tails.NotePublished(page + 4);
  EXPECT_FALSE(tails.ExtendsMappedPage({page + 4, page + 8}));
}

TEST(ZeroedTails, TheNextPageAfterAGapIsASeparatePart) {
  const uint64_t page = data::PageOrigins::page_bytes();
  ZeroedTails tails;
  tails.NoteWrite({2, 4});
  ASSERT_TRUE(tails.NoteWriteback(2));
  const auto parts = tails.ListStoredParts(0, std::string(2 * page, 'x').replace(2, 2, 2, '\0'));
  ASSERT_EQ(parts.size(), 3u);
  EXPECT_EQ(parts[1].begin, 4u);
  EXPECT_EQ(parts[2].begin, page);
}

}  // namespace
}  // namespace curvefs::vfs
