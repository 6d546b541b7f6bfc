#include "server/metaserver/replica/change_finder.h"

#include <gtest/gtest.h>

#include "meta/kv/scratch_memory.h"
#include "meta/model/snapshots.h"

namespace curvefs::metaserver {
namespace {

// The inodes 2 to kLastInode exist before the first snapshot.
class ChangeFinderTest : public testing::Test {
 protected:
  static constexpr uint64_t kLastInode = 1'500;

  ChangeFinderTest() {
    Apply([&](meta::Txn& txn) {
      ASSERT_TRUE(txn.ReserveInodeIds(PartitionId(0), kLastInode));
      for (uint64_t id = 2; id <= kLastInode; ++id) Put(txn, {.id = InodeId(id)});
    });
  }
  void Put(meta::Txn& txn, meta::Inode inode) {
    inode.mode = S_IFREG;
    inode.nlink = 1;
    txn.Set(meta::InodeKey(fs_.fs, inode.id), meta::EncodeInode(inode));
  }
  void Apply(const std::function<void(meta::Txn&)>& change) {
    meta::Txn txn(*store_, fs_, {});
    change(txn);
    const kv::WriteBatch batch = txn.ToBatch().value();
    ASSERT_TRUE(meta::ApplyWithVersions(*store_, keeper_, batch.encoded(), store_->applied() + 1).ok());
  }
  void Snapshot(uint32_t id) {
    Apply(
        [&](meta::Txn& txn) { ASSERT_TRUE(meta::AddMarker(txn, PartitionId(0), SnapshotId(id), "").ok()); });
  }
  uint32_t Outdated() { return finder_.NewestOutdatedSnapshot(fs_.fs, PartitionId(0)).value; }

  const meta::FsContext fs_;
  const std::unique_ptr<kv::KVStore> store_ = kv::MakeScratchStore();
  meta::VersionKeeper keeper_;
  ChangeFinder finder_{*store_, keeper_.index()};
};

TEST_F(ChangeFinderTest, ReportsNewestSnapshotBeforeAChange) {
  Snapshot(1);
  Snapshot(2);
  EXPECT_EQ(Outdated(), 0u);
  Apply([&](meta::Txn& txn) { Put(txn, {.id = InodeId(2), .ctime = {1}}); });
  Snapshot(3);
  EXPECT_EQ(Outdated(), 2u);
  Apply(
      [&](meta::Txn& txn) { txn.Set(meta::QuotaKey(fs_.fs, InodeId(2)), meta::EncodeQuota({.bytes = 1})); });
  EXPECT_EQ(Outdated(), 3u);
}

TEST_F(ChangeFinderTest, FindsOneChangeBehindManyAccessTimes) {
  Snapshot(1);
  Apply([&](meta::Txn& txn) {
    for (uint64_t id = 2; id <= kLastInode; ++id) Put(txn, {.id = InodeId(id), .atime = {1}});
  });
  for (int i = 0; i < 5; ++i) EXPECT_EQ(Outdated(), 0u);
  Apply([&](meta::Txn& txn) { txn.Del(meta::InodeKey(fs_.fs, InodeId(kLastInode))); });
  finder_.Clear();
  EXPECT_EQ(Outdated(), 0u) << "a request does a bounded amount of work";
  finder_.Continue({});
  EXPECT_EQ(Outdated(), 1u);
}

TEST_F(ChangeFinderTest, RemembersWhenEachSnapshotWasFirstOutdated) {
  const auto at = [](int seconds) { return SteadyTime(std::chrono::seconds(seconds)); };
  Snapshot(1);
  finder_.Continue(at(10));
  for (const int time : {20, 30}) {
    Apply([&](meta::Txn& txn) { Put(txn, {.id = InodeId(time), .ctime = {1}}); });
    finder_.Continue(at(time));
  }
  EXPECT_EQ(finder_.ListFirstChanges(fs_.fs, at(40)), (ChangeFinder::FirstChanges{{SnapshotId(1), at(20)}}));
}

TEST_F(ChangeFinderTest, RulesOutNoChangeFromBeforeARestartUntilItHasSearched) {
  Snapshot(1);
  Apply([&](meta::Txn& txn) {
    for (uint64_t id = 2; id <= kLastInode; ++id) Put(txn, {.id = InodeId(id), .atime = {1}});
  });
  Snapshot(2);
  const meta::VersionIndex empty_index;
  ChangeFinder restarted(*store_, empty_index);
  const auto of_unknown_age = [](uint32_t id) { return ChangeFinder::FirstChanges{{SnapshotId(id), {}}}; };
  EXPECT_EQ(restarted.NewestOutdatedSnapshot(fs_.fs, PartitionId(0)), SnapshotId());
  EXPECT_EQ(restarted.ListFirstChanges(fs_.fs, {}), of_unknown_age(2));
  restarted.Continue({});
  // Later passes must not make the result uncertain again, or the lag of a replica would never be zero.
  for (int i = 0; i < 5; ++i) {
    EXPECT_EQ(restarted.NewestOutdatedSnapshot(fs_.fs, PartitionId(0)), SnapshotId());
    EXPECT_EQ(restarted.ListFirstChanges(fs_.fs, {}), of_unknown_age(1));
  }
}

}  // namespace
}  // namespace curvefs::metaserver
