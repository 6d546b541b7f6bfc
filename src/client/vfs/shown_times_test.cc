#include "client/vfs/shown_times.h"

#include <gtest/gtest.h>

namespace curvefs::client {
namespace {

constexpr InodeId kFile{7};

meta::Inode At(int64_t mtime_ns, uint64_t version) {
  meta::Inode inode;
  inode.id = kFile;
  inode.mtime = {mtime_ns};
  inode.version = version;
  return inode;
}

TEST(ShownTimes, AreTheTrueOnesWhileThoseTellOfAllThatOthersDo) {
  ShownTimes times;
  times.Open(At(100, 1));
  EXPECT_EQ(times.Show(At(200, 2)).ns, 200);
  times.OwnChange(At(200, 3));
  EXPECT_EQ(times.Show(At(200, 3)).ns, 200);
  EXPECT_EQ(times.Show(At(200, 2)).ns, 200) << "an answer that is late";
  EXPECT_TRUE(times.OnlyOwnChanges(kFile, 2, 3));
  EXPECT_FALSE(times.OnlyOwnChanges(kFile, 1, 3));
  EXPECT_FALSE(times.OnlyOwnChanges(kFile, 2, 4));
  EXPECT_FALSE(times.Close(kFile));
}

TEST(ShownTimes, ChangeWithEachChangeOfOthersUntilTheFileIsClosed) {
  ShownTimes times;
  times.Open(At(100, 1));
  times.OwnChange(At(100, 3));
  EXPECT_EQ(times.Show(At(100, 3)).ns, 101) << "one came before";
  EXPECT_EQ(times.Show(At(100, 3)).ns, 101) << "the kernel may have ignored the first answer";
  EXPECT_EQ(times.Show(At(101, 4)).ns, 102);
  times.Dropped(kFile);
  EXPECT_EQ(times.Show(At(101, 4)).ns, 103);
  EXPECT_TRUE(times.Close(kFile));
  EXPECT_EQ(times.Show(At(101, 4)).ns, 101);
}

}  // namespace
}  // namespace curvefs::client
