#include "client/vfs/permissions.h"

#include <fcntl.h>
#include <gtest/gtest.h>

namespace curvefs::vfs {
namespace {

using meta::AclEntry;

const Identity kRootUser{0, 0, {}}, kOwner{10, 10, {30}}, kMember{11, 11, {20}}, kStranger{12, 12, {}};

// Belongs to kOwner, and to the group of kMember.
meta::Inode InodeWithMode(uint32_t mode) {
  return {.mode = (mode & S_IFMT) != 0 ? mode : mode | S_IFREG, .uid = 10, .gid = 20};
}

uint32_t Granted(const Identity& user, uint32_t mode, const meta::Acl& acl = {}) {
  uint32_t granted = 0;
  for (const uint32_t bit : {kMayRead, kMayWrite, kMayExecute})
    granted |= CheckAccess(user, InodeWithMode(mode), acl, bit).ok() ? bit : 0;
  return granted;
}

Code SetAttrCode(const Identity& user, uint32_t mode, const SetAttr& change) {
  const auto checked = CheckSetAttr(user, InodeWithMode(mode), {}, change);
  return checked ? Code::kOk : checked.error().code();
}

TEST(Permissions, OnlyTheFirstMatchingClassCounts) {
  EXPECT_EQ(Granted(kOwner, 0167), 1u);
  EXPECT_EQ(Granted(kMember, 0167), 6u);
  EXPECT_EQ(Granted(kStranger, 0167), 7u);
  EXPECT_EQ(CheckAccess(kOwner, InodeWithMode(0400), {}, kMayRead | kMayWrite).code(), Code::kAccessDenied);
}

TEST(Permissions, RootExecutesOnlyExecutables) {
  EXPECT_EQ(Granted(kRootUser, 0), 6u);
  EXPECT_EQ(Granted(kRootUser, 0001), 7u);
  EXPECT_EQ(Granted(kRootUser, S_IFDIR), 7u);
}

TEST(Permissions, AclEntriesAreMaskedAndHideOthers) {
  const meta::Acl acl = {{AclEntry::kUserObj, 7},   {AclEntry::kUser, 7, 12}, {AclEntry::kGroupObj, 4},
                         {AclEntry::kGroup, 2, 40}, {AclEntry::kMask, 6},     {AclEntry::kOther, 1}};
  EXPECT_EQ(Granted(kOwner, 0761, acl), 7u);
  EXPECT_EQ(Granted(kStranger, 0761, acl), 6u);
  EXPECT_EQ(Granted(kMember, 0761, acl), 4u);
  EXPECT_EQ(Granted({13, 13, {}}, 0761, acl), 1u);
  const Identity in_both{13, 40, {20}};
  EXPECT_EQ(Granted(in_both, 0761, acl), 6u);
  EXPECT_FALSE(CheckAccess(in_both, InodeWithMode(0761), acl, kMayRead | kMayWrite).ok())
      << "one entry must grant everything";
}

TEST(Permissions, OpenChecksTruncationAndNoatime) {
  const meta::Inode file = InodeWithMode(0644);
  EXPECT_TRUE(CheckOpen(kStranger, file, {}, O_RDONLY).ok());
  for (const int flags : {O_WRONLY, O_RDWR, O_RDONLY | O_TRUNC})
    EXPECT_EQ(CheckOpen(kStranger, file, {}, flags).code(), Code::kAccessDenied);
  EXPECT_EQ(CheckOpen(kStranger, file, {}, O_NOATIME).code(), Code::kNotPermitted);
  EXPECT_TRUE(CheckOpen(kOwner, InodeWithMode(0200), {}, O_WRONLY | O_NOATIME).ok());
}

TEST(Permissions, StickyDirectoryProtectsFilesOfOthers) {
  const meta::Inode dir = InodeWithMode(S_IFDIR | 01777), file{.mode = S_IFREG | 0666, .uid = kMember.uid};
  for (const Identity& user : {kRootUser, kOwner, kMember}) EXPECT_TRUE(CheckSticky(user, dir, file).ok());
  EXPECT_EQ(CheckSticky(kStranger, dir, file).code(), Code::kNotPermitted);
  EXPECT_TRUE(CheckSticky(kStranger, InodeWithMode(S_IFDIR | 0777), file).ok());
}

TEST(Permissions, HardLinkNeedsOwnershipOrReadAndWrite) {
  EXPECT_TRUE(CheckHardLink(kOwner, InodeWithMode(04000), {}).ok());
  EXPECT_TRUE(CheckHardLink(kStranger, InodeWithMode(0666), {}).ok());
  for (const uint32_t mode : {0644, 04666, 02676, S_IFIFO | 0666})
    EXPECT_EQ(CheckHardLink(kStranger, InodeWithMode(mode), {}).code(), Code::kNotPermitted) << mode;
}

TEST(Permissions, OwnerChangesOnlyToOwnGroups) {
  EXPECT_EQ(SetAttrCode(kOwner, 0777, {.what = SetAttr::kUid, .uid = 11}), Code::kNotPermitted);
  EXPECT_EQ(SetAttrCode(kOwner, 0777, {.what = SetAttr::kUid | SetAttr::kGid, .uid = 10, .gid = 30}),
            Code::kOk);
  EXPECT_EQ(SetAttrCode(kOwner, 0777, {.what = SetAttr::kGid, .gid = 31}), Code::kNotPermitted);
  EXPECT_EQ(SetAttrCode(kMember, 0777, {.what = SetAttr::kGid, .gid = 11}), Code::kNotPermitted);
  EXPECT_EQ(SetAttrCode(kRootUser, 0, {.what = SetAttr::kUid, .uid = 11}), Code::kOk);
}

TEST(Permissions, ChmodNeedsOwnerAndDropsForeignSetgid) {
  const SetAttr chmod{.what = SetAttr::kMode, .mode = 06755};
  EXPECT_EQ(SetAttrCode(kMember, 0777, chmod), Code::kNotPermitted);
  EXPECT_EQ(CheckSetAttr(kOwner, InodeWithMode(0), {}, chmod)->mode, 04755u);
  EXPECT_EQ(CheckSetAttr({10, 20, {}}, InodeWithMode(0), {}, chmod)->mode, 06755u);
  EXPECT_EQ(SetAttrCode(kMember, 04775, {.what = SetAttr::kMode, .mode = 0775}), Code::kOk);
  EXPECT_EQ(SetAttrCode(kStranger, 04775, {.what = SetAttr::kMode, .mode = 0775}), Code::kNotPermitted);
}

TEST(Permissions, WriterMayTouchAndTruncate) {
  const SetAttr touch{.what = SetAttr::kAtimeNow | SetAttr::kMtimeNow};
  const SetAttr truncate{.what = SetAttr::kSize | SetAttr::kMtimeNow};
  for (const SetAttr& change : {touch, truncate}) {
    EXPECT_EQ(SetAttrCode(kMember, 0664, change), Code::kOk);
    EXPECT_EQ(SetAttrCode(kStranger, 0664, change), Code::kAccessDenied);
  }
  EXPECT_EQ(SetAttrCode(kStranger, 0664, {.what = SetAttr::kSize, .by_handle = true}), Code::kOk);
  EXPECT_EQ(SetAttrCode(kMember, 0664, {.what = SetAttr::kMtime}), Code::kNotPermitted);
  EXPECT_EQ(SetAttrCode(kOwner, 0, {.what = SetAttr::kMtime}), Code::kOk);
  EXPECT_NE(CheckSetAttr(kMember, InodeWithMode(0664), {}, truncate)->what & SetAttr::kKillSuidGid, 0u);
}

TEST(Permissions, XattrRulesDependOnNamespace) {
  const auto code = [](const Identity& user, uint32_t mode, std::string_view name, Permission wanted) {
    return CheckXattrAccess(user, InodeWithMode(mode), {}, name, wanted).code();
  };
  EXPECT_EQ(code(kOwner, 0777, "trusted.a", kMayRead), Code::kNoAttribute);
  EXPECT_EQ(code(kOwner, 0777, "trusted.a", kMayWrite), Code::kNotPermitted);
  EXPECT_EQ(code(kRootUser, 0, "trusted.a", kMayWrite), Code::kOk);
  EXPECT_EQ(code(kStranger, 0, "security.a", kMayRead), Code::kOk);
  EXPECT_EQ(code(kOwner, 0777, "security.a", kMayWrite), Code::kNotPermitted);
  EXPECT_EQ(code(kOwner, 0, meta::kAclAccess, kMayWrite), Code::kOk);
  EXPECT_EQ(code(kMember, 0777, meta::kAclAccess, kMayWrite), Code::kNotPermitted);
  EXPECT_EQ(code(kMember, 0640, "user.a", kMayRead), Code::kOk);
  EXPECT_EQ(code(kMember, 0640, "user.a", kMayWrite), Code::kAccessDenied);
  EXPECT_EQ(code(kMember, S_IFDIR | 01777, "user.a", kMayWrite), Code::kNotPermitted);
  EXPECT_EQ(code(kOwner, S_IFLNK | 0777, "user.a", kMayWrite), Code::kNotPermitted);
}

TEST(Permissions, NewFileIsNotSetgidToForeignGroup) {
  const meta::Inode dir = InodeWithMode(S_IFDIR | 02777);
  EXPECT_EQ(ModeOfNewFile(kStranger, dir, S_IFREG | 02755), uint32_t{S_IFREG | 0755});
  EXPECT_EQ(ModeOfNewFile(kMember, dir, S_IFREG | 02755), uint32_t{S_IFREG | 02755});
}

}  // namespace
}  // namespace curvefs::vfs
