#include "vfs/dirty_attributes.h"

#include <gtest/gtest.h>

namespace curvefs::vfs {
namespace {

constexpr InodeId kAttrFile{7};

meta::SetAttrOp Time(int64_t ns) {
  return {.inode = kAttrFile, .mtime = Timestamp{ns}};
}

TEST(DirtyAttributes, AreCommittedWithNextData) {
  DirtyAttributes dirty_attrs;
  EXPECT_EQ(dirty_attrs.Get(kAttrFile), std::nullopt);
  ASSERT_TRUE(dirty_attrs.Put(kAttrFile, Time(1), true));
  ASSERT_TRUE(dirty_attrs.Put(kAttrFile, Time(2), true));
  EXPECT_EQ(dirty_attrs.BeginCommit(kAttrFile)->mtime, Timestamp{2});
  EXPECT_EQ(dirty_attrs.Get(kAttrFile)->mtime, Timestamp{2}) << "they are reported until the commit finishes";
  dirty_attrs.EndCommit(kAttrFile, true);
  EXPECT_EQ(dirty_attrs.Get(kAttrFile), std::nullopt);
}

TEST(DirtyAttributes, PutFailsWhileCommitIsInFlight) {
  DirtyAttributes dirty_attrs;
  EXPECT_EQ(dirty_attrs.BeginCommit(kAttrFile), std::nullopt);
  EXPECT_FALSE(dirty_attrs.Put(kAttrFile, Time(1), true));
  dirty_attrs.EndCommit(kAttrFile, false);
  ASSERT_TRUE(dirty_attrs.Put(kAttrFile, Time(1), true));
  dirty_attrs.BeginCommit(kAttrFile);
  dirty_attrs.EndCommit(kAttrFile, false);
  EXPECT_EQ(dirty_attrs.BeginCommit(kAttrFile)->mtime, Timestamp{1})
      << "the retry of a failed commit carries them again";
  // A caller that removes them during a commit becomes responsible for them.
  EXPECT_TRUE(dirty_attrs.Remove(kAttrFile).has_value());
  dirty_attrs.EndCommit(kAttrFile, false);
  EXPECT_EQ(dirty_attrs.Remove(kAttrFile), std::nullopt);
  EXPECT_EQ(dirty_attrs.BeginCommit(kAttrFile), std::nullopt);
}

TEST(DirtyAttributes, OnlyDeferredAttributesAreListed) {
  DirtyAttributes dirty_attrs;
  ASSERT_TRUE(dirty_attrs.Put(kAttrFile, {.inode = kAttrFile, .mode = 0600}, /*deferred=*/false));
  EXPECT_EQ(dirty_attrs.GetDeferred(kAttrFile), std::nullopt);
  EXPECT_TRUE(dirty_attrs.Remove(kAttrFile).has_value());
  ASSERT_TRUE(dirty_attrs.Put(kAttrFile, {.inode = kAttrFile, .mode = 0600}, /*deferred=*/true));
  EXPECT_EQ(dirty_attrs.ListDeferred(), std::vector{kAttrFile});
  const auto waiting = dirty_attrs.GetDeferred(kAttrFile);
  ASSERT_TRUE(waiting.has_value());
  dirty_attrs.MarkCommitted(kAttrFile, {.inode = kAttrFile, .mode = 0640});
  EXPECT_EQ(dirty_attrs.GetDeferred(kAttrFile), waiting) << "different attributes were committed";
  dirty_attrs.MarkCommitted(kAttrFile, *waiting);
  EXPECT_EQ(dirty_attrs.GetDeferred(kAttrFile), std::nullopt);
  EXPECT_TRUE(dirty_attrs.ListDeferred().empty());
}

TEST(DirtyAttributes, RestoreKeepsNewerValues) {
  DirtyAttributes dirty_attrs;
  dirty_attrs.Restore(kAttrFile, {.inode = kAttrFile, .mode = 0600});
  EXPECT_EQ(dirty_attrs.GetDeferred(kAttrFile)->mode, 0600u);
  ASSERT_TRUE(dirty_attrs.Put(kAttrFile, {.inode = kAttrFile, .mode = 0640}, true));
  dirty_attrs.BeginCommit(kAttrFile);
  dirty_attrs.Restore(kAttrFile, {.inode = kAttrFile, .mode = 0600, .uid = 7});
  dirty_attrs.EndCommit(kAttrFile, true);
  EXPECT_EQ(dirty_attrs.GetDeferred(kAttrFile)->mode, 0640u);
  EXPECT_EQ(dirty_attrs.GetDeferred(kAttrFile)->uid, 7u) << "the uid was not part of the commit";
}

TEST(DirtyAttributes, AreCommittedOnceDespiteConcurrentWrite) {
  DirtyAttributes dirty_attrs;
  ASSERT_TRUE(dirty_attrs.Put(kAttrFile, {.inode = kAttrFile, .mode = 0600, .mtime = Timestamp{1}}, true));
  dirty_attrs.BeginCommit(kAttrFile);
  dirty_attrs.NoteWrite(kAttrFile);
  dirty_attrs.EndCommit(kAttrFile, true);
  EXPECT_EQ(dirty_attrs.Get(kAttrFile), std::nullopt);
}

TEST(DirtyAttributes, WriteSupersedesDirtyMtime) {
  DirtyAttributes dirty_attrs;
  dirty_attrs.NoteWrite(kAttrFile);
  ASSERT_TRUE(
      dirty_attrs.Put(kAttrFile, {.inode = kAttrFile, .atime = Timestamp{3}, .mtime = Timestamp{1}}, true));
  dirty_attrs.NoteWrite(kAttrFile);
  EXPECT_EQ(dirty_attrs.Get(kAttrFile)->mtime, std::nullopt);
  EXPECT_EQ(dirty_attrs.Get(kAttrFile)->atime, Timestamp{3});
}

}  // namespace
}  // namespace curvefs::vfs
