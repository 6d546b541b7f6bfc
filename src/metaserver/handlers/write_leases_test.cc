// Tests the metaserver's side of write leases.
#include "metaserver/handlers/write_leases.h"

#include <gtest/gtest.h>

#include <memory>
#include <vector>

#include "meta/keys.h"
#include "metaserver/handlers/handlers_fixture_test.h"
#include "proto/meta_methods.h"

namespace curvefs::metaserver {
namespace {

struct RecordingLink final : ClientLink {
  uint64_t number() const override { return 1; }
  void Send(uint16_t type, std::string bytes) override {
    proto::LeaseRecall one;
    if (type == proto::kLeaseRecallFrame && one.ParseFromString(bytes)) recalls.push_back(one);
  }
  std::vector<proto::LeaseRecall> recalls;
};

class WriteLeasesTest : public HandlersTest {
 protected:
  WriteLeasesTest() {
    Open({raft::ReplicaId(1)});
    for (uint64_t& session : sessions)
      session = Call<proto::OpenSessionResponse>("OpenSession", proto::OpenSessionRequest()).session_id();
    target.link = link;
  }
  template <typename Response, typename Request>
  Response Mutate(std::string_view name, uint64_t session, Request request) {
    request.mutable_header()->set_session_id(session);
    request.mutable_header()->set_sequence(++sequences[session]);
    return Call<Response>(name, request);
  }
  proto::TakeWriteLeaseResponse Take(uint64_t session, bool repairs = false) {
    proto::TakeWriteLeaseRequest request;
    request.set_repairs(repairs);
    return Mutate<proto::TakeWriteLeaseResponse>("TakeWriteLease", session, request);
  }
  proto::WriteRecordsResponse Write(uint64_t session, const kv::WriteBatch& batch,
                                    bool release_lease = false) {
    proto::WriteRecordsRequest request;
    request.set_records(std::string(batch.encoded()));
    request.set_release_lease(release_lease);
    return Mutate<proto::WriteRecordsResponse>("WriteRecords", session, request);
  }
  Code Look(const std::string& name) {
    proto::LookupRequest request;
    request.set_parent_inode_id(1);
    request.set_name(name);
    return CodeOf(Call<proto::LookupResponse>("Lookup", request));
  }
  // Returns the batch that a lease holder would send to create the file.
  kv::WriteBatch CreateBatch(const std::string& name) { return CreateBatch(name, fs); }
  kv::WriteBatch CreateBatch(const std::string& name, const meta::FsContext& context) {
    meta::Txn txn(copyset->store(), context, Timestamp{5});
    EXPECT_TRUE(meta::Create(txn, {.parent = kRootInode, .name = name, .mode = S_IFREG | 0644}).has_value());
    return txn.ToBatch().value();
  }

  const std::shared_ptr<RecordingLink> link = std::make_shared<RecordingLink>();
  uint64_t sessions[2] = {};
  std::map<uint64_t, uint64_t> sequences;
};

TEST_F(WriteLeasesTest, OnlyTheHolderIsServedUntilItReleases) {
  const auto taken = Take(sessions[0]);
  ASSERT_EQ(CodeOf(taken), Code::kOk) << taken.header().message();
  EXPECT_GT(taken.lease_ms(), 0u);
  EXPECT_EQ(taken.next_inode(), 2u);
  EXPECT_EQ(CodeOf(Write(sessions[0], CreateBatch("a"))), Code::kOk);
  EXPECT_TRUE(link->recalls.empty());

  // Other requests must retry, including the holder's ordinary mutations, and the holder gets a recall.
  EXPECT_EQ(Look("a"), Code::kUnavailable);
  EXPECT_EQ(CodeOf(Make(1, "b")), Code::kUnavailable);
  EXPECT_EQ(CodeOf(Take(sessions[1])), Code::kUnavailable);
  ASSERT_FALSE(link->recalls.empty());
  EXPECT_TRUE(link->recalls.front().write_lease_wanted());
  EXPECT_EQ(link->recalls.front().session_id(), sessions[0]);
  proto::CreateRequest own;
  own.set_parent_inode_id(1);
  own.set_name("c");
  own.set_mode(S_IFREG);
  EXPECT_EQ(CodeOf(Mutate<proto::CreateResponse>("Create", sessions[0], own)), Code::kUnavailable);

  const auto last = Write(sessions[0], CreateBatch("b"), /*release_lease=*/true);
  EXPECT_EQ(CodeOf(last), Code::kOk);
  EXPECT_TRUE(last.wanted());
  EXPECT_EQ(Look("a"), Code::kOk);
  EXPECT_EQ(Look("b"), Code::kOk);
  EXPECT_EQ(CodeOf(Write(sessions[0], CreateBatch("d"))), Code::kStale);
  EXPECT_EQ(Look("d"), Code::kNotFound);
  EXPECT_EQ(CodeOf(Take(sessions[1])), Code::kOk);
}

TEST_F(WriteLeasesTest, IsRefusedWhileAnotherSessionHoldsALock) {
  const auto file = Make(1, "f");
  proto::SetLockRequest lock;
  lock.mutable_header()->set_session_id(sessions[1]);
  lock.set_inode_id(file.inode().inode_id());
  lock.set_order(1);
  lock.mutable_lock()->set_kind(proto::LOCK_APPEND);
  lock.mutable_lock()->set_type(proto::WRITE_LOCK);
  ASSERT_EQ(CodeOf(Call<proto::SetLockResponse>("SetLock", lock)), Code::kOk);
  EXPECT_EQ(CodeOf(Take(sessions[0])), Code::kBusy);
  EXPECT_EQ(CodeOf(Take(sessions[1])), Code::kOk) << "the session's own lock does not count";
}

// The holder does not enforce quotas, so only a repair may take the lease. Usage is recounted afterwards.
TEST_F(WriteLeasesTest, OnlyARepairGetsTheLeaseWhenThereAreQuotas) {
  ASSERT_TRUE(Format(2, "two").ok());
  now = 2;
  std::optional<Status> set;
  copyset->SetQuota(FsId(2), kRootInode, {.bytes = 0, .inodes = 100}, [&](const Status& s) { set = s; });
  for (int i = 0; i < 100 && !set; ++i) Turn();
  ASSERT_TRUE(set && set->ok()) << set.value_or(Code::kTimedOut).ToString();
  auto files = [&] {
    for (int i = 0; i < 5; ++i) copyset->RunMaintenance();
    const auto usage = copyset->file_systems().GetUsage(FsId(2));
    return usage ? (*usage)->Below(kRootInode).files : ~uint64_t{0};
  };
  ASSERT_EQ(CodeOf(Make(1, "a")), Code::kOk);
  EXPECT_EQ(files(), 1u);
  EXPECT_EQ(CodeOf(Take(sessions[0])), Code::kBusy);
  const auto taken = Take(sessions[0], /*repairs=*/true);
  ASSERT_EQ(CodeOf(taken), Code::kOk);
  meta::FsContext two = fs;
  two.fs = FsId(2);
  two.hash_seed = taken.hash_seed();
  EXPECT_EQ(CodeOf(Write(sessions[0], CreateBatch("b", two))), Code::kOk);
  EXPECT_EQ(CodeOf(Write(sessions[0], {}, /*release_lease=*/true)), Code::kOk);
  EXPECT_EQ(files(), 2u);
  EXPECT_EQ(CodeOf(Take(sessions[0])), Code::kBusy);
}

TEST_F(WriteLeasesTest, SilentHolderIsFencedAndItsIdsAreSkipped) {
  ASSERT_EQ(CodeOf(Take(sessions[0])), Code::kOk);
  EXPECT_EQ(Look("a"), Code::kUnavailable);
  // Renew only the other session.
  for (Code code = Code::kUnavailable; code == Code::kUnavailable;) {
    proto::RenewSessionRequest renew;
    renew.mutable_header()->set_session_id(sessions[1]);
    ASSERT_EQ(CodeOf(Call<proto::RenewSessionResponse>("RenewSession", renew)), Code::kOk);
    loop.Advance(std::chrono::seconds(1));
    copyset->RunMaintenance();
    for (int i = 0; i < 20; ++i) Turn();
    code = Look("a");
    ASSERT_TRUE(code == Code::kUnavailable || code == Code::kNotFound);
  }
  EXPECT_EQ(CodeOf(Write(sessions[0], CreateBatch("late"))), Code::kFenced);
  const auto next = Make(1, "n");
  ASSERT_EQ(CodeOf(next), Code::kOk);
  EXPECT_GT(next.inode().inode_id(), 1'000'000u) << "the holder's ids may still be in its kernel's cache";
}

// The holder still sends ordinary requests. Other sessions wait until it has stored its deferred data. See
// ADR 0022.
TEST_F(WriteLeasesTest, ContentLeaseHolderIsServedNormally) {
  auto take = [&](uint64_t session) {
    proto::TakeWriteLeaseRequest request;
    request.set_content(true);
    return CodeOf(Mutate<proto::TakeWriteLeaseResponse>("TakeWriteLease", session, request));
  };
  auto make = [&](uint64_t session, const char* name) {
    proto::CreateRequest request;
    request.set_parent_inode_id(1);
    request.set_name(name);
    request.set_mode(S_IFREG);
    return CodeOf(Mutate<proto::CreateResponse>("Create", session, request));
  };
  ASSERT_EQ(take(sessions[0]), Code::kOk);
  EXPECT_EQ(make(sessions[0], "a"), Code::kOk);
  proto::LookupRequest own;
  own.mutable_header()->set_session_id(sessions[0]);
  own.set_parent_inode_id(1);
  own.set_name("a");
  EXPECT_EQ(CodeOf(Call<proto::LookupResponse>("Lookup", own)), Code::kOk);
  copyset->RunMaintenance();  // The leader's own mutations do not recall the lease.
  EXPECT_TRUE(link->recalls.empty());

  EXPECT_EQ(make(sessions[1], "b"), Code::kUnavailable);
  EXPECT_EQ(Look("a"), Code::kUnavailable);
  ASSERT_FALSE(link->recalls.empty());
  EXPECT_TRUE(link->recalls.front().write_lease_wanted());
  proto::WriteRecordsRequest back;
  back.set_content(true);
  back.set_release_lease(true);
  EXPECT_EQ(CodeOf(Mutate<proto::WriteRecordsResponse>("WriteRecords", sessions[0], back)), Code::kOk);
  EXPECT_EQ(Look("a"), Code::kOk);

  // A silent holder loses the lease but not its session.
  ASSERT_EQ(take(sessions[0]), Code::kOk);
  EXPECT_EQ(Look("a"), Code::kUnavailable);
  loop.Advance(copyset->write_leases().lease_time(/*content=*/true) * 2);
  copyset->RunMaintenance();
  for (int i = 0; i < 10; ++i) Turn();
  EXPECT_EQ(Look("a"), Code::kOk);
  EXPECT_EQ(make(sessions[0], "c"), Code::kOk);
}

TEST_F(WriteLeasesTest, HolderReadsRecordRanges) {
  const auto dir = Make(1, "d", S_IFDIR | 0755);
  for (int i = 0; i < 20; ++i) (void)Make(dir.inode().inode_id(), "f" + std::to_string(i));
  proto::ReadRecordsRequest read;
  read.mutable_header()->set_session_id(sessions[0]);
  const std::string names = meta::InodePrefix(fs.fs, meta::KeyKind::kDentry, InodeId(dir.inode().inode_id()));
  read.add_range()->set_begin(names);
  read.mutable_range(0)->set_end(kv::PrefixEnd(names));
  EXPECT_EQ(CodeOf(Call<proto::ReadRecordsResponse>("ReadRecords", read)), Code::kStale);
  ASSERT_EQ(CodeOf(Take(sessions[0])), Code::kOk);
  const auto all = Call<proto::ReadRecordsResponse>("ReadRecords", read);
  ASSERT_EQ(CodeOf(all), Code::kOk) << all.header().message();
  ASSERT_EQ(all.part_size(), 1);
  EXPECT_EQ(all.part(0).pair_size(), 20);
  EXPECT_EQ(all.part(0).until(), kv::PrefixEnd(names));
  EXPECT_EQ(all.inode_size(), 20);
  read.mutable_range(0)->set_end("\xff");
  EXPECT_EQ(CodeOf(Call<proto::ReadRecordsResponse>("ReadRecords", read)), Code::kInvalid);
}

TEST_F(WriteLeasesTest, RejectsRecordsThatTheHolderMayNotWrite) {
  ASSERT_EQ(CodeOf(Take(sessions[0])), Code::kOk);
  for (const std::string& key :
       {meta::SessionKey(sessions[1]), meta::SuperBlockKey(fs.fs), std::string("x"),
        meta::InodeKey(FsId(2), kRootInode), meta::QuotaKey(fs.fs, kRootInode),
        meta::InodeKey(fs.fs, kRootInode),
        meta::PartitionKey(fs.fs, PartitionId(0)),  // Writable keys, but malformed values.
        meta::LockKey(meta::InodeKey(fs.fs, kRootInode)), std::string(CopysetStateMachine::kMembersKey)}) {
    kv::WriteBatch batch = CreateBatch("half");
    batch.Set(key, "v");
    EXPECT_EQ(CodeOf(Write(sessions[0], batch)), Code::kInvalid);
  }
  proto::WriteRecordsRequest garbage;
  garbage.set_records("no records");
  EXPECT_NE(CodeOf(Mutate<proto::WriteRecordsResponse>("WriteRecords", sessions[0], garbage)), Code::kOk);
  EXPECT_EQ(CodeOf(Write(sessions[0], {}, /*release_lease=*/true)), Code::kOk);
  EXPECT_EQ(Look("half"), Code::kNotFound);
}

}  // namespace
}  // namespace curvefs::metaserver
