#include "vfs/dirty_attributes.h"

#include <gtest/gtest.h>

namespace curvefs::vfs {
namespace {

constexpr InodeId kFile{7};

meta::Inode Stored(uint32_t mode) {
  return {.id = kFile, .mode = mode};
}
const meta::Inode kStored = Stored(0644);

meta::SetAttrRequest Time(int64_t ns) {
  return {.inode = kFile, .mtime = Timestamp{ns}};
}

TEST(DirtyAttributes, GoWithTheContentThatIsStoredNext) {
  DirtyAttributes late;
  EXPECT_EQ(late.Get(kFile), std::nullopt);
  ASSERT_TRUE(late.Put(kFile, Time(1), true, kStored));
  ASSERT_TRUE(late.Put(kFile, Time(2), true, kStored));
  EXPECT_EQ(late.Send(kFile)->mtime, Timestamp{2});
  EXPECT_EQ(late.Get(kFile)->mtime, Timestamp{2}) << "shown until they are there";
  late.Sent(kFile, true);
  EXPECT_EQ(late.Get(kFile), std::nullopt);
}

TEST(DirtyAttributes, NothingIsAddedToContentThatIsOnItsWay) {
  DirtyAttributes late;
  EXPECT_EQ(late.Send(kFile), std::nullopt);
  EXPECT_FALSE(late.Put(kFile, Time(1), true, kStored));
  late.Sent(kFile, false);
  ASSERT_TRUE(late.Put(kFile, Time(1), true, kStored));
  late.Send(kFile);
  late.Sent(kFile, false);
  EXPECT_EQ(late.Send(kFile)->mtime, Timestamp{1}) << "it failed, and they go with it when it is tried again";
  // Whoever takes them back while they are on their way sets them otherwise.
  EXPECT_TRUE(late.Take(kFile).has_value());
  late.Sent(kFile, false);
  EXPECT_EQ(late.Take(kFile), std::nullopt);
  EXPECT_EQ(late.Send(kFile), std::nullopt);
}

TEST(DirtyAttributes, WhatDoesNotWaitIsTakenBackByWhoeverSetIt) {
  DirtyAttributes late;
  ASSERT_TRUE(late.Put(kFile, {.inode = kFile, .mode = 0600}, /*wait=*/false, kStored));
  EXPECT_EQ(late.GetWaiting(kFile), std::nullopt);
  EXPECT_TRUE(late.Take(kFile).has_value());
  ASSERT_TRUE(late.Put(kFile, {.inode = kFile, .mode = 0600}, /*wait=*/true, kStored));
  EXPECT_EQ(late.Waiting(), std::vector{kFile});
  const auto waiting = late.GetWaiting(kFile);
  ASSERT_TRUE(waiting.has_value());
  late.Settled(kFile, {.inode = kFile, .mode = 0640});
  EXPECT_EQ(late.GetWaiting(kFile), waiting) << "others came meanwhile";
  late.Settled(kFile, *waiting);
  EXPECT_EQ(late.GetWaiting(kFile), std::nullopt);
  EXPECT_TRUE(late.Waiting().empty());
}

TEST(DirtyAttributes, WhatCouldNotBeSetWaitsAgainUnderWhatCameLater) {
  DirtyAttributes late;
  late.PutBack(kFile, {.inode = kFile, .mode = 0600});
  EXPECT_EQ(late.GetWaiting(kFile)->mode, 0600u);
  ASSERT_TRUE(late.Put(kFile, {.inode = kFile, .mode = 0640}, true, kStored));
  late.Send(kFile);
  late.PutBack(kFile, {.inode = kFile, .mode = 0600, .uid = 7});
  late.Sent(kFile, true);
  EXPECT_EQ(late.GetWaiting(kFile)->mode, 0640u);
  EXPECT_EQ(late.GetWaiting(kFile)->uid, 7u) << "it was not sent along";
}

TEST(DirtyAttributes, TellWhetherOthersHaveSetOwnerOrMode) {
  DirtyAttributes late;
  EXPECT_FALSE(late.ChangedSince(kStored));
  ASSERT_TRUE(late.Put(kFile, {.inode = kFile, .mode = 0600}, true, kStored));
  ASSERT_TRUE(late.Put(kFile, {.inode = kFile, .mode = 0640}, true, Stored(0777)));
  EXPECT_FALSE(late.ChangedSince(kStored));
  EXPECT_TRUE(late.ChangedSince(Stored(0600)));
}

TEST(DirtyAttributes, AreSentOnceThoughSomethingIsWrittenMeanwhile) {
  DirtyAttributes late;
  ASSERT_TRUE(late.Put(kFile, {.inode = kFile, .mode = 0600, .mtime = Timestamp{1}}, true, kStored));
  late.Send(kFile);
  late.Wrote(kFile);
  late.Sent(kFile, true);
  EXPECT_EQ(late.Get(kFile), std::nullopt);
}

TEST(DirtyAttributes, ALaterWriteHasItsOwnTime) {
  DirtyAttributes late;
  late.Wrote(kFile);
  ASSERT_TRUE(late.Put(kFile, {.inode = kFile, .atime = Timestamp{3}, .mtime = Timestamp{1}}, true, kStored));
  late.Wrote(kFile);
  EXPECT_EQ(late.Get(kFile)->mtime, std::nullopt);
  EXPECT_EQ(late.Get(kFile)->atime, Timestamp{3});
}

}  // namespace
}  // namespace curvefs::vfs
