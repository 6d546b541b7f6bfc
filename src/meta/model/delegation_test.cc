#include "meta/model/delegation.h"

#include <gtest/gtest.h>

#include "records.pb.h"

namespace curvefs::meta {
namespace {

TEST(DelegationRecords, CodecsMatchProtobuf) {
  std::string bytes = EncodeDelegation({.parent = InodeId(7), .under_quota = true});
  DelegationRecord delegation;
  ASSERT_TRUE(delegation.ParseFromString(bytes));
  EXPECT_EQ(delegation.parent(), 7u);
  EXPECT_TRUE(delegation.under_quota());
  EXPECT_EQ(EncodeDelegation(*DecodeDelegation(delegation.SerializeAsString())), bytes);

  bytes = EncodeAccount({.version = 1,
                         .inode_ids = {{10, 20}, {30, 40}},
                         .granted = {5, 4},
                         .used = {3, 2},
                         .quotas = {InodeId(8), InodeId(9)},
                         .subtree = InodeId(6)});
  DelegationAccountRecord account;
  ASSERT_TRUE(account.ParseFromString(bytes));
  EXPECT_EQ(account.ShortDebugString(),
            "version: 1 inode_begin: 10 inode_begin: 30 inode_end: 20 inode_end: 40 granted_bytes: 5 "
            "granted_inodes: 4 used_bytes: 3 used_inodes: 2 quota: 8 quota: 9 subtree: 6");
  EXPECT_EQ(EncodeAccount(*DecodeAccount(bytes)), bytes);

  EXPECT_EQ(DecodeDelegation("\x08\xff").error().code(), Code::kCorrupt);
  EXPECT_EQ(DecodeAccount("\x08\xff").error().code(), Code::kCorrupt);
  EXPECT_FALSE(DecodeAccount(EncodeAccount({.inode_ids = {{5, 4}}})));
}

TEST(DelegationRecords, KeysBelongToTheSessionAndNameTheFileSystem) {
  const InodeId inode = MakeInodeId(PartitionId(3), 42);
  ParsedKey parsed;
  ASSERT_TRUE(ParseKey(DelegationKey(5, FsId(2), inode), &parsed));
  EXPECT_EQ(parsed.kind, KeyKind::kDelegation);
  EXPECT_EQ(parsed.fs, FsId(0));
  EXPECT_EQ(parsed.session, 5u);
  EXPECT_EQ(parsed.delegated_fs, FsId(2));
  EXPECT_EQ(parsed.inode, inode);
  ASSERT_TRUE(ParseKey(AccountKey(5, FsId(2), PartitionId(3)), &parsed));
  EXPECT_EQ(parsed.kind, KeyKind::kAccount);
  EXPECT_EQ(parsed.delegated_fs, FsId(2));
  EXPECT_EQ(parsed.partition, PartitionId(3));
  EXPECT_FALSE(ParseKey(SessionPrefix(KeyKind::kDelegation, 5), &parsed));
}

TEST(DelegationCoverage, DirectoryCoversLinkedFilesInItsPartition) {
  const Inode file{.id = InodeId(9), .mode = S_IFREG, .nlink = 1, .parent = InodeId(2)};
  EXPECT_EQ(CoveringDirectory(file), InodeId(2));
  Inode dir = file, orphan = file, remote = file;
  dir.mode = S_IFDIR;
  orphan.nlink = 0;
  remote.id = MakeInodeId(PartitionId(1), 9);
  for (const Inode& inode : {dir, orphan, remote}) EXPECT_EQ(CoveringDirectory(inode), InodeId());
}

TEST(DelegationCoverage, OnlyRecordsOfAnInodeHaveAnOwner) {
  const FsId fs(1);
  const InodeId inode = MakeInodeId(PartitionId(3), 42);
  for (const std::string& key : {InodeKey(fs, inode), DentryKey(fs, inode, 7, "a"), ChunkKey(fs, inode, 1, 2),
                                 XattrKey(fs, inode, "user.a"), LinkKey(fs, inode, InodeId(2), "a")}) {
    EXPECT_EQ(OwnerOfKey(fs, key), inode);
    EXPECT_EQ(OwnerOfKey(fs, key.substr(0, kInodePrefix)), inode);
    EXPECT_EQ(OwnerOfKey(fs, key.substr(0, kInodePrefix - 1)), InodeId());
    EXPECT_EQ(OwnerOfKey(FsId(2), key), InodeId());
    EXPECT_EQ(LockedKeyOf(LockKey(key)), key);
  }
  for (const std::string& key : {QuotaKey(fs, inode), SuperBlockKey(fs), LockKey(InodeKey(fs, inode)),
                                 DelegationKey(1, fs, inode), std::string()})
    EXPECT_EQ(OwnerOfKey(fs, key), InodeId());
}

TEST(DelegationAccounts, InodeIdsAreConsumedOnceInAscendingOrder) {
  DelegationAccount account{.inode_ids = {{10, 13}, {20, 23}, {30, 31}}};
  for (const uint64_t counter : {0, 9, 13, 19, 31}) EXPECT_FALSE(account.ConsumeInodeId(counter)) << counter;
  EXPECT_TRUE(account.ConsumeInodeId(11));
  EXPECT_FALSE(account.ConsumeInodeId(11));
  EXPECT_FALSE(account.ConsumeInodeId(10));
  EXPECT_TRUE(account.ConsumeInodeId(22));
  EXPECT_FALSE(account.ConsumeInodeId(12));
  EXPECT_TRUE(account.ConsumeInodeId(30));
  EXPECT_TRUE(account.inode_ids.empty());
}

TEST(DelegationAccounts, AllowanceArithmeticTreatsEachFieldSeparately) {
  const Allowance a{.bytes = 10, .inodes = 1}, b{.bytes = 4, .inodes = 2};
  EXPECT_EQ(a - b, (Allowance{.bytes = 6, .inodes = 0}));
  EXPECT_EQ(a + b, (Allowance{.bytes = 14, .inodes = 3}));
  EXPECT_FALSE(a.Contains(b) || b.Contains(a));
  EXPECT_TRUE(a.Contains(a));
}

}  // namespace
}  // namespace curvefs::meta
