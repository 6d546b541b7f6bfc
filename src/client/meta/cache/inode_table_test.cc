#include "client/meta/cache/inode_table.h"

#include <gtest/gtest.h>

#include "client/meta/cache/lease_cache.h"

namespace curvefs::client {
namespace {

TEST(CachedInode, DelegationOverridesLeasesUntilItIsReturned) {
  using enum CachedInode::Right;
  CachedInode entry;
  entry.Lease({});
  EXPECT_EQ(entry.right(), kLease);
  entry.Delegate().modified = 7;
  entry.Lease({});
  entry.Recall();
  EXPECT_EQ(entry.right(), kDelegation);
  EXPECT_EQ(entry.Delegate().modified, 7u);
  entry.Return();
  EXPECT_EQ(entry.right(), kNone) << "the leased attributes lack the delegated operations";
}

TEST(InodeTable, EvictionRemovesOnlyEntriesThatNeedNoSession) {
  LeaseCache cache(Clock::System(), std::make_shared<MetadataBudget>(100 * LeaseCache::kBytesPerEntry));
  InodeTable& table = cache.table();
  table.FindOrAdd(InodeId(1)).open.emplace();
  table.FindOrAdd(InodeId(2)).locks.Apply({.type = meta::LockType::kRead});
  table.FindOrAdd(InodeId(3)).lost_locks.Apply({.type = meta::LockType::kWrite});
  table.FindOrAdd(InodeId(4)).unsent_atime = Timestamp{1};
  table.FindOrAdd(InodeId(5)).Delegate();
  {
    const LeaseCache::MutationGuard mutation(cache, {InodeId(6)});
    proto::ResponseHeader header;
    header.set_lease_epoch(1);
    LeaseCache::Facts facts;
    for (uint64_t i = 1; i <= 100; ++i) facts.inodes.push_back({.id = InodeId(i)});
    cache.Insert(cache.Begin(), cache.BeginAttempt(0), header, facts);
    EXPECT_EQ(table.List(&CachedInode::NeedsSession).size(), 6u);
    EXPECT_TRUE(table.List(&CachedInode::HasLeasedState).empty());
  }
  EXPECT_EQ(table.size(), 5u);
}

}  // namespace
}  // namespace curvefs::client
