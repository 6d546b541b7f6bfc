#include "vfs/written_times.h"

#include <gtest/gtest.h>

namespace curvefs::vfs {
namespace {

constexpr InodeId kFile{7};
constexpr Timestamp kOne{100}, kTwo{200};

TEST(WrittenTimes, AreShownUntilTheyAreStored) {
  WrittenTimes times;
  EXPECT_EQ(times.Get(kFile), std::nullopt);
  EXPECT_EQ(times.Note(kFile, kOne), std::nullopt);
  EXPECT_EQ(times.Get(kFile), kOne);
  times.Stored(kFile, kOne);
  EXPECT_EQ(times.Get(kFile), std::nullopt);
}

TEST(WrittenTimes, WhatIsWrittenMeanwhileStays) {
  WrittenTimes times;
  times.Note(kFile, kOne);
  EXPECT_EQ(times.Note(kFile, kTwo), kOne);
  times.Stored(kFile, kOne);
  EXPECT_EQ(times.Get(kFile), kTwo);
}

TEST(WrittenTimes, AWriteThatFailsLeavesWhatWas) {
  WrittenTimes times;
  times.Restore(kFile, times.Note(kFile, kOne));
  EXPECT_EQ(times.Get(kFile), std::nullopt);
  times.Note(kFile, kOne);
  times.Restore(kFile, times.Note(kFile, kTwo));
  EXPECT_EQ(times.Get(kFile), kOne);
  EXPECT_EQ(times.Forget(kFile), kOne);
  EXPECT_EQ(times.Forget(kFile), std::nullopt);
}

TEST(WrittenTimes, ReadersSeeTheTimeOfWhatTheyCanRead) {
  WrittenTimes times;
  times.Note(kFile, kOne);
  EXPECT_EQ(times.Shown(kFile), std::nullopt);
  EXPECT_TRUE(times.Taken(kFile, kOne));
  times.Note(kFile, kTwo);
  EXPECT_EQ(times.Shown(kFile), kOne);
  EXPECT_TRUE(times.Taken(kFile, kTwo));
  EXPECT_EQ(times.Shown(kFile), kTwo);
  times.Stored(kFile, kTwo);
  EXPECT_FALSE(times.Taken(kFile, kTwo)) << "who stored it did not have what is written now";
}

TEST(WrittenTimes, EachWriteOfAFileHasOneOfItsOwn) {
  WrittenTimes times;
  EXPECT_EQ(times.Next(kFile, kOne), kOne) << "or files that are made later would be older";
  times.Note(kFile, kOne);
  EXPECT_GT(times.Next(kFile, kOne), kOne);
  EXPECT_EQ(times.Next(kFile, kTwo), kTwo);
}

}  // namespace
}  // namespace curvefs::vfs
