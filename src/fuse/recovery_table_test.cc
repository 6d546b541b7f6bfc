#include "fuse/recovery_table.h"

#include <fcntl.h>
#include <gtest/gtest.h>

#include <cstdlib>
#include <memory>

namespace curvefs::fuse {
namespace {

constexpr InodeId kFile(7);

class RecoveryTableTest : public testing::Test {
 protected:
  // Returns the only handle as the next process would find it.
  RecoveryTable::Handle Recovered() {
    const auto handles = RecoveryTable(memory_.get()).Handles();
    EXPECT_EQ(handles.size(), 1u);
    return handles.at(0);
  }

  const std::unique_ptr<void, decltype(&std::free)> memory_{std::calloc(1, RecoveryTable::kBytes),
                                                            &std::free};
  RecoveryTable table_{memory_.get()};
};

TEST_F(RecoveryTableTest, NextProcessFindsOpenHandlesAndNeverReusesIds) {
  table_.AddHandle(1, kFile, O_RDWR, 10);
  table_.AddHandle(2, kFile, O_RDONLY, 0);
  table_.RemoveHandle(2);
  const RecoveryTable::Handle handle = Recovered();
  EXPECT_EQ(handle.id, 1u);
  EXPECT_EQ(handle.inode, kFile);
  EXPECT_EQ(handle.flags, O_RDWR);
  EXPECT_EQ(handle.length, 10u);
  EXPECT_EQ(RecoveryTable(memory_.get()).next_handle(), 3u);
}

TEST_F(RecoveryTableTest, SyncCoversOnlyWritesThatEndedBeforeIt) {
  table_.AddHandle(1, kFile, O_RDWR, 0);
  table_.BeginWrite(kFile);
  const auto during_write = table_.BeginSync(kFile);
  table_.EndWrite(kFile);
  table_.EndSync(during_write);
  EXPECT_TRUE(Recovered().unsynced);

  const auto before_write = table_.BeginSync(kFile);
  table_.BeginWrite(kFile);
  table_.EndWrite(kFile);
  table_.EndSync(before_write);
  EXPECT_TRUE(Recovered().unsynced);

  table_.EndSync(table_.BeginSync(kFile));
  EXPECT_FALSE(Recovered().unsynced);
}

TEST_F(RecoveryTableTest, ClosedFileStaysUntilItIsSyncedAndItsLossIsReported) {
  table_.AddHandle(1, kFile, O_RDWR, 10);
  table_.BeginWrite(kFile);
  table_.EndWrite(kFile);
  table_.RemoveHandle(1);

  RecoveryTable second(memory_.get());
  const auto unsynced = second.BeginSyncOfUnsynced();
  ASSERT_EQ(unsynced.size(), 1u);
  second.MarkLoss(kFile);
  second.EndSync(unsynced[0]);

  RecoveryTable third(memory_.get());
  EXPECT_TRUE(third.BeginSyncOfUnsynced().empty());
  EXPECT_EQ(third.LengthOf(kFile), 10u);
  EXPECT_TRUE(third.TakeLoss(kFile));
  EXPECT_FALSE(third.TakeLoss(kFile));
  EXPECT_EQ(third.LengthOf(kFile), 0u);
}

TEST_F(RecoveryTableTest, ChangeDuringMetadataSyncStaysUnsynced) {
  table_.NoteChange(InodeId(2), RecoveryTable::Change::kEntries);
  const uint64_t epoch = table_.BeginMetadataSync();
  table_.NoteChange(InodeId(3), RecoveryTable::Change::kEntries);
  table_.EndMetadataSync(epoch);
  EXPECT_EQ(RecoveryTable(memory_.get()).UnsyncedChanges(), std::vector{InodeId(3)});
}

TEST_F(RecoveryTableTest, ClearForgetsThePreviousConnection) {
  table_.AddHandle(5, kFile, O_RDWR, 0);
  table_.NoteChange(kFile, RecoveryTable::Change::kAttributes);
  table_.NewGeneration(kFile);
  EXPECT_EQ(RecoveryTable(memory_.get()).GenerationOf(kFile), 1u);
  table_.Clear();
  const RecoveryTable next(memory_.get());
  EXPECT_TRUE(next.Handles().empty());
  EXPECT_TRUE(next.UnsyncedChanges().empty());
  EXPECT_EQ(next.GenerationOf(kFile), 0u);
}

}  // namespace
}  // namespace curvefs::fuse
