// Tests the repair lock, and the access to raw records that it gives.
#include "meta/model/keys.h"
#include "server/metaserver/handlers/mounts_fixture_test.h"

namespace curvefs::metaserver {
namespace {

class RepairLockTest : public MountsTest {
 protected:
  Code Lock(TestMount& mount) { return Try(mount, "LockForRepair", proto::LockForRepairRequest()); }
  Code Write(TestMount& mount, const kv::WriteBatch& batch, bool unlock = false) {
    proto::WriteRecordsRequest request;
    request.set_records(std::string(batch.encoded()));
    request.set_unlock(unlock);
    return Try(mount, "WriteRecords", request);
  }
  Code Unlock(TestMount& mount) { return Write(mount, {}, /*unlock=*/true); }
  Code Look(const std::string& name) { return Try(other, "Lookup", LookupOf(1, name)); }
  // Returns the records that create a file in the root directory.
  kv::WriteBatch CreateBatch(const std::string& name) {
    meta::Txn txn(copyset->store(), copyset->file_systems().ContextOf(kFs), Timestamp{5});
    EXPECT_TRUE(meta::Create(txn, {.parent = kRootInode, .name = name, .mode = S_IFREG | 0644}).has_value());
    return txn.ToBatch().value();
  }
  void RunMaintenanceAfter(Duration delay) {
    loop.Advance(delay);
    copyset->RunMaintenance();
    RunFor(20);
  }
};

TEST_F(RepairLockTest, OnlyTheHolderIsServedUntilItUnlocks) {
  ASSERT_EQ(Lock(holder), Code::kOk);
  EXPECT_EQ(Write(holder, CreateBatch("a")), Code::kOk);
  EXPECT_EQ(Look("a"), Code::kUnavailable);
  EXPECT_EQ(CodeOf(Make(1, "b")), Code::kUnavailable);
  EXPECT_EQ(Lock(other), Code::kUnavailable);
  EXPECT_EQ(Write(other, CreateBatch("b")), Code::kStale);
  EXPECT_EQ(Try(other, "AcquireDelegation", ForInode<proto::AcquireDelegationRequest>(1)),
            Code::kUnavailable);
  EXPECT_EQ(Try(holder, "Create", CreateOf(1, "c")), Code::kUnavailable) << "even for the holder";

  EXPECT_EQ(Write(holder, CreateBatch("b"), /*unlock=*/true), Code::kOk);
  EXPECT_EQ(Look("a"), Code::kOk);
  EXPECT_EQ(Look("b"), Code::kOk);
  EXPECT_EQ(Write(holder, CreateBatch("d")), Code::kStale);
  EXPECT_EQ(Look("d"), Code::kNotFound);
  EXPECT_EQ(Lock(other), Code::kOk);
}

TEST_F(RepairLockTest, IsRefusedWhileAnotherSessionHoldsAnAdvisoryLock) {
  auto lock = ForInode<proto::SetLockRequest>(MakeFile(1, "f"));
  lock.set_order(1);
  lock.mutable_lock()->set_kind(proto::LOCK_WHOLE);
  lock.mutable_lock()->set_type(proto::WRITE_LOCK);
  ASSERT_EQ(Try(other, "SetLock", lock), Code::kOk);
  EXPECT_EQ(Lock(holder), Code::kBusy);
  EXPECT_EQ(Lock(other), Code::kOk) << "the session's own lock does not count";
}

TEST_F(RepairLockTest, IsRefusedUntilReadLeasesExpire) {
  other.wants_leases = true;
  ASSERT_NE(As<AnyResponse>(other, "Lookup", LookupOf(1, "a")).header().lease_epoch(), 0u);
  EXPECT_EQ(Lock(holder), Code::kBusy);
  RunFor(1'000);
  EXPECT_EQ(Lock(holder), Code::kOk);
}

TEST_F(RepairLockTest, IsRefusedUntilDelegationsAreReturned) {
  ASSERT_EQ(Try(other, "AcquireDelegation", ForInode<proto::AcquireDelegationRequest>(1)), Code::kOk);
  EXPECT_EQ(Lock(holder), Code::kBusy);
  ASSERT_FALSE(other.link->recalls.empty());
  EXPECT_TRUE(other.link->recalls.back().all_delegations());
  proto::ApplyOperationsRequest last;
  last.set_return_all(true);
  ASSERT_EQ(Try(other, "ApplyOperations", last), Code::kOk);
  EXPECT_EQ(Lock(holder), Code::kOk);
}

TEST_F(RepairLockTest, UsageIsRecountedAfterRepair) {
  SetQuota(1, {.inodes = 100});
  MakeFile(1, "a");
  EXPECT_EQ(UsageBelow(1).files, 1u);
  ASSERT_EQ(Lock(holder), Code::kOk);
  EXPECT_EQ(Write(holder, CreateBatch("b"), /*unlock=*/true), Code::kOk);
  EXPECT_EQ(UsageBelow(1).files, 2u);
}

TEST_F(RepairLockTest, WritesNoOrphanRecordForAPurgedInode) {
  ASSERT_EQ(Lock(holder), Code::kOk);
  const std::string key = meta::OrphanKey(kFs, InodeId(77));
  kv::WriteBatch batch;
  batch.Set(key, "1");
  EXPECT_EQ(Write(holder, batch), Code::kOk);
  EXPECT_EQ(copyset->store().FindValue(key).value(), std::nullopt);
}

TEST_F(RepairLockTest, SurvivesFailover) {
  ASSERT_EQ(Lock(holder), Code::kOk);
  ASSERT_NO_FATAL_FAILURE(Start());
  EXPECT_EQ(Look("a"), Code::kUnavailable);
  EXPECT_EQ(Write(holder, CreateBatch("a"), /*unlock=*/true), Code::kOk);
  EXPECT_EQ(Look("a"), Code::kOk);
  EXPECT_EQ(Lock(holder), Code::kWouldBlock) << "clients may still replay their open files";
}

TEST_F(RepairLockTest, EndsWithItsSession) {
  ASSERT_EQ(Lock(holder), Code::kOk);
  ASSERT_EQ(Try(holder, "CloseSession", proto::CloseSessionRequest()), Code::kOk);
  EXPECT_EQ(Look("a"), Code::kNotFound);
}

TEST_F(RepairLockTest, SilentHolderIsFencedOnceAnotherSessionWaits) {
  ASSERT_EQ(Lock(holder), Code::kOk);
  RunMaintenanceAfter(copyset->options().session_timeout / 2);
  EXPECT_EQ(Look("a"), Code::kUnavailable);
  RunMaintenanceAfter(Duration());
  EXPECT_EQ(Look("a"), Code::kNotFound);
  EXPECT_EQ(Write(holder, CreateBatch("late")), Code::kFenced);
}

TEST_F(RepairLockTest, OnlyTheHolderReadsAPinnedState) {
  const uint64_t dir = MakeDir(1, "d");
  for (int i = 0; i < 20; ++i) MakeFile(dir, "f" + std::to_string(i));
  proto::ReadSnapshotRequest read;
  const std::string names = meta::InodePrefix(kFs, meta::KeyKind::kDentry, InodeId(dir));
  read.add_range()->set_begin(names);
  read.mutable_range(0)->set_end(kv::PrefixEnd(names));
  ASSERT_EQ(Lock(holder), Code::kOk);
  EXPECT_EQ(Try(other, "PinState", proto::PinStateRequest()), Code::kUnavailable);
  read.set_pin(As<proto::PinStateResponse>(holder, "PinState", proto::PinStateRequest()).pin());
  EXPECT_EQ(Try(other, "ReadSnapshot", read), Code::kUnavailable);
  const auto all = As<proto::ReadSnapshotResponse>(holder, "ReadSnapshot", read);
  ASSERT_EQ(all.part_size(), 1) << all.header().message();
  EXPECT_EQ(all.part(0).pair_size(), 20);
  EXPECT_EQ(all.part(0).until(), kv::PrefixEnd(names));
  read.mutable_range(0)->set_end("\xff");
  EXPECT_EQ(Try(holder, "ReadSnapshot", read), Code::kInvalid);
}

TEST_F(RepairLockTest, RejectsRecordsThatTheHolderMayNotWrite) {
  ASSERT_EQ(Lock(holder), Code::kOk);
  for (const std::string& key :
       {meta::SessionKey(other.session), meta::DelegationKey(holder.session, kFs, kRootInode),
        meta::AccountKey(holder.session, kFs, PartitionId(0)), meta::SuperBlockKey(kFs), std::string("x"),
        meta::InodeKey(fs.fs, kRootInode), meta::QuotaKey(kFs, kRootInode),
        meta::LockKey(meta::InodeKey(kFs, kRootInode)), std::string(CopysetStateMachine::kMembersKey),
        // These keys are writable, but the value is malformed.
        meta::InodeKey(kFs, kRootInode), meta::PartitionKey(kFs, PartitionId(0))}) {
    kv::WriteBatch batch = CreateBatch("half");
    batch.Set(key, "v");
    EXPECT_EQ(Write(holder, batch), Code::kInvalid);
  }
  proto::WriteRecordsRequest garbage;
  garbage.set_records("no records");
  EXPECT_NE(Try(holder, "WriteRecords", garbage), Code::kOk);
  EXPECT_EQ(Unlock(holder), Code::kOk);
  EXPECT_EQ(Look("half"), Code::kNotFound);
}

}  // namespace
}  // namespace curvefs::metaserver
