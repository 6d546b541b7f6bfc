#include "client/meta/delegation/delegation_state.h"

#include <gtest/gtest.h>

#include <set>

#include "meta/kv/write_batch.h"
#include "meta/model/ops/operations.h"

namespace curvefs::client {
namespace {

// At the leader, kDir contains the file "old", and kOtherDir is empty.
class DelegationStateTest : public testing::Test {
 protected:
  using Outcome = DelegationState::Attempt::Result;
  using Phase = DelegationState::Phase;
  using Kind = DelegableMutation::Kind;
  using Inodes = std::set<InodeId>;
  static constexpr FsId kFs{1};
  static constexpr InodeId kDir{2}, kOtherDir{3}, kOld{4};
  static constexpr InodeId kFirst{100}, kSecond{101};  // The first inode ids in the account.
  static constexpr uint64_t kSeed = 7;

  static proto::DelegatedRange RangeOf(meta::KeyKind kind, InodeId inode,
                                       const kv::WriteBatch& records = {}) {
    proto::DelegatedRange range;
    range.set_begin(meta::InodePrefix(kFs, kind, inode));
    range.set_end(kv::PrefixEnd(range.begin()));
    range.set_records(std::string(records.encoded()));
    return range;
  }
  static proto::DelegatedRange EntriesOf(InodeId dir) {
    kv::WriteBatch records;
    if (dir == kDir) {
      records.Set(meta::DentryKey(kFs, kDir, meta::NameHash(kSeed, "old"), "old"),
                  meta::EncodeDentry({kOld, S_IFREG >> 12}));
      records.Set(meta::InodeKey(kFs, kOld),
                  meta::EncodeInode({.id = kOld, .mode = S_IFREG | 0644, .nlink = 1, .parent = kDir}));
    }
    return RangeOf(meta::KeyKind::kDentry, dir, records);
  }
  static proto::DelegationAccount Encode(const meta::DelegationAccount& account) {
    proto::DelegationAccount encoded;
    encoded.set_partition_id(PartitionOf(kDir).value);
    encoded.set_record(meta::EncodeAccount(account));
    return encoded;
  }
  proto::AcquireDelegationResponse GrantOf(InodeId dir, bool with_entries = true) const {
    proto::AcquireDelegationResponse grant;
    grant.set_hash_seed(kSeed);
    grant.set_chunk_size(kChunkSize);
    grant.set_under_quota(under_quota_);
    *grant.mutable_account() = Encode(account_);
    kv::WriteBatch inode;
    inode.Set(
        meta::InodeKey(kFs, dir),
        meta::EncodeInode(
            {.id = dir, .mode = S_IFDIR | 0755, .nlink = 2, .length = dir == kDir, .parent = kRootInode}));
    *grant.add_range() = RangeOf(meta::KeyKind::kInode, dir, inode);
    if (with_entries) *grant.add_range() = EntriesOf(dir);
    return grant;
  }
  void Acquire(InodeId dir, bool with_entries = true) {
    state_.BeginAcquire(dir);
    const auto grant = GrantOf(dir, with_entries);
    ASSERT_TRUE(state_.EndAcquire(dir, &grant, {}, {}).ok());
  }

  Outcome Evaluate(std::span<const meta::Operand> operands, Kind kind, std::function<Status(meta::Txn&)> f) {
    const auto evaluate = [&](meta::Txn& txn) { return status_ = f(txn); };
    attempt_ = state_.Mutate(
        {.kind = kind, .operands = operands, .evaluate = evaluate, .encode = [] { return "request"; }},
        Timestamp{1'000}, {});
    return attempt_.result;
  }
  template <typename Op>
  Outcome Mutate(const Op& op, Kind kind = Kind::kMetadata) {
    return Evaluate(op.operands(), kind, [&](meta::Txn& txn) {
      const auto reply = op.Evaluate(txn);
      return StatusOnly(reply);
    });
  }
  Outcome Create(InodeId dir, const char* name, uint32_t type = S_IFREG) {
    return Mutate(meta::CreateOp{.parent = dir, .name = name, .mode = type | 0755});
  }
  Outcome Rename(const char* name, InodeId new_parent) {
    return Mutate(
        meta::RenameOp{.parent = kDir, .name = name, .new_parent = new_parent, .new_name = "moved"});
  }
  Outcome Lookup(InodeId dir, const char* name) {
    return state_
        .Read([&](const meta::Reader& reader) {
          found_ = reader.GetDentry(dir, name).value_or(meta::Dentry()).inode;
        })
        .result;
  }
  // Commits the next batch, and returns the inodes whose nodes were dropped.
  Inodes Commit(const proto::ApplyOperationsResponse& response = {}) {
    batch_ = state_.TakeBatch(/*with_operations=*/true);
    const std::vector<InodeId> dropped = state_.NoteCommitted(batch_, response);
    return {dropped.begin(), dropped.end()};
  }

  meta::DelegationAccount account_{.version = 1, .inode_ids = {{100, 102}, {200, 201}}};
  bool under_quota_ = false;
  InodeTable table_;
  DelegationState state_{kFs, table_};
  DelegationState::Attempt attempt_;
  DelegationState::Batch batch_;
  Status status_;  // The result of the last evaluation.
  InodeId found_;  // The result of the last lookup.
};

TEST_F(DelegationStateTest, QueuesOnlySuccessfulMutations) {
  EXPECT_EQ(Create(kDir, "a"), Outcome::kMissingInode);
  Acquire(kDir);
  EXPECT_EQ(Create(kDir, "old"), Outcome::kDone);
  EXPECT_EQ(status_.code(), Code::kExists);
  EXPECT_EQ(Create(kDir, "a"), Outcome::kDone);
  EXPECT_EQ(Lookup(kDir, "a"), Outcome::kDone);
  EXPECT_EQ(found_, kFirst);
  EXPECT_EQ(Commit(), Inodes());
  ASSERT_EQ(batch_.request.operation_size(), 1);
  EXPECT_EQ(batch_.request.operation(0).new_inode_id(), kFirst.value);
  EXPECT_EQ(batch_.request.operation(0).time_ns(), 1'000);
  EXPECT_EQ(batch_.request.charge_size(), 0);
}

TEST_F(DelegationStateTest, MissingRangeLeavesNoTrace) {
  Acquire(kDir, /*with_entries=*/false);
  EXPECT_EQ(Lookup(kDir, "old"), Outcome::kMissingRange);
  EXPECT_EQ(Create(kDir, "a"), Outcome::kMissingRange);
  EXPECT_EQ(attempt_.range.begin, EntriesOf(kDir).begin());
  EXPECT_EQ(state_.queue().last(), 0u);
  ASSERT_TRUE(state_.Learn(EntriesOf(kDir), {}).ok());
  EXPECT_EQ(Create(kDir, "a"), Outcome::kDone);
  EXPECT_NE(state_.records().Find(kFirst), nullptr);
}

TEST_F(DelegationStateTest, LateReplyDoesNotUndoModifications) {
  Acquire(kDir);
  ASSERT_EQ(Mutate(meta::SetAttrOp{.inode = kOld, .mode = 0600}), Outcome::kDone);
  ASSERT_EQ(Rename("old", kDir), Outcome::kDone);
  ASSERT_TRUE(state_.Learn(EntriesOf(kDir), {}).ok());
  EXPECT_EQ(state_.records().Find(kOld)->inode.mode, S_IFREG | 0600u);
  EXPECT_EQ(Lookup(kDir, "old"), Outcome::kDone);
  EXPECT_EQ(found_, InodeId());
}

TEST_F(DelegationStateTest, IgnoresReplyFromEarlierDelegation) {
  Acquire(kDir, /*with_entries=*/false);
  const auto read = state_.BeginRead();
  state_.Drain(kDir);
  Commit();
  Acquire(kDir, /*with_entries=*/false);
  ASSERT_TRUE(state_.Learn(EntriesOf(kDir), *read).ok());
  state_.EndRead(read);
  EXPECT_EQ(Lookup(kDir, "old"), Outcome::kMissingRange);
  EXPECT_EQ(state_.records().Find(kOld), nullptr);
}

TEST_F(DelegationStateTest, RejectsMalformedRecords) {
  Acquire(kDir, /*with_entries=*/false);
  std::vector<proto::DelegatedRange> ranges(4, EntriesOf(kDir));
  ranges[0].set_end(ranges[0].begin());
  ranges[1].set_end(EntriesOf(kOtherDir).end());
  ranges[2].mutable_records()->pop_back();
  ranges[3].set_end(ranges[3].begin() + '\0');  // The dentry is outside the range.
  for (const auto& range : ranges) EXPECT_EQ(state_.Learn(range, {}).code(), Code::kIo);
  EXPECT_EQ(Lookup(kDir, "old"), Outcome::kMissingRange);
}

TEST_F(DelegationStateTest, UsesEachReservedInodeIdOnce) {
  Acquire(kDir);
  for (const char* name : {"a", "b", "c"}) ASSERT_EQ(Create(kDir, name), Outcome::kDone);
  EXPECT_NE(state_.records().Find(InodeId(200)), nullptr);
  EXPECT_EQ(Create(kDir, "d"), Outcome::kNeedsAccount);

  proto::ApplyOperationsResponse response;
  *response.add_account() = Encode({.version = 2, .inode_ids = {{200, 201}, {300, 310}}});
  Commit(response);
  Acquire(kOtherDir);  // Its reply has the older account.
  EXPECT_EQ(Create(kDir, "d"), Outcome::kDone);
  EXPECT_NE(state_.records().Find(InodeId(300)), nullptr);
}

TEST_F(DelegationStateTest, ChargesGrowthUnderQuota) {
  under_quota_ = true;
  account_.granted = {.bytes = 1'500, .inodes = 7};
  account_.used = {.bytes = 500, .inodes = 5};
  Acquire(kDir);
  ASSERT_EQ(Create(kDir, "dir", S_IFDIR), Outcome::kDone);
  ASSERT_EQ(Create(kFirst, "file"), Outcome::kDone);
  EXPECT_EQ(Create(kDir, "third"), Outcome::kNeedsAccount);
  EXPECT_EQ(Mutate(meta::SetAttrOp{.inode = kSecond, .size = 1'001}, Kind::kFileData),
            Outcome::kNeedsAccount);
  EXPECT_EQ(Mutate(meta::SetAttrOp{.inode = kSecond, .size = 1'000}, Kind::kFileData), Outcome::kDone);
  Commit();
  ASSERT_EQ(batch_.request.charge_size(), 1);
  EXPECT_EQ(batch_.request.charge(0).bytes(), 1'000u);
  EXPECT_EQ(batch_.request.charge(0).inodes(), 2u);
}

TEST_F(DelegationStateTest, NewDirectoryOutlivesDelegationOfItsParent) {
  Acquire(kDir);
  ASSERT_EQ(Create(kDir, "dir", S_IFDIR), Outcome::kDone);
  state_.Drain(kDir);
  EXPECT_EQ(Commit(), (Inodes{kDir, kOld}));
  EXPECT_EQ(Create(kFirst, "file"), Outcome::kDone);
  EXPECT_TRUE(status_.ok());
}

TEST_F(DelegationStateTest, RenameNeedsBothDirectoriesAndMovesCoverage) {
  Acquire(kDir);
  EXPECT_EQ(Rename("old", kOtherDir), Outcome::kMissingInode);
  EXPECT_EQ(attempt_.inode, kOtherDir);
  Acquire(kOtherDir);
  EXPECT_EQ(Rename("old", kOtherDir), Outcome::kDone);
  EXPECT_EQ(state_.records().Find(kOld)->delegation, kOtherDir);
  ASSERT_EQ(Create(kDir, "dir", S_IFDIR), Outcome::kDone);
  EXPECT_NE(Mutate(meta::RenameOp{.parent = kDir, .name = "dir", .new_parent = kOtherDir, .new_name = "dir"}),
            Outcome::kDone);
  EXPECT_EQ(state_.queue().size(), 2u);
}

TEST_F(DelegationStateTest, ReturnsDelegationTogetherWithItsOperations) {
  Acquire(kDir);
  ASSERT_EQ(Create(kDir, "a"), Outcome::kDone);
  state_.Drain(kDir);
  EXPECT_EQ(Create(kDir, "b"), Outcome::kMustWait);
  EXPECT_EQ(Lookup(kDir, "a"), Outcome::kDone);
  EXPECT_TRUE(state_.TakeBatch(/*with_operations=*/false).returned.empty());

  const DelegationState::Batch batch = state_.TakeBatch(/*with_operations=*/true);
  EXPECT_EQ(batch.request.operation_size(), 1);
  ASSERT_EQ(batch.request.returned_inode_id_size(), 1);
  EXPECT_EQ(Lookup(kDir, "a"), Outcome::kMustWait) << "another mount may be modifying the directory";
  EXPECT_EQ(state_.NoteCommitted(batch, {}).size(), 3u);
  EXPECT_TRUE(state_.delegations().empty());
  EXPECT_EQ(state_.records().bytes(), 0u);
}

TEST_F(DelegationStateTest, DeferredDataDelaysReturnEvenIfStalled) {
  Acquire(kDir);
  state_.Defer(kOld, {});
  state_.Drain(kDir);
  EXPECT_EQ(Commit(), Inodes());
  state_.queue().NoteStalled(kOld);
  EXPECT_EQ(Commit(), Inodes());

  const meta::AppendRequest append{.inode = kOld, .records = {{.len = 4, .inline_data = "data"}}};
  const meta::Operand file{kOld};
  ASSERT_TRUE(state_.Learn(RangeOf(meta::KeyKind::kChunk, kOld), {}).ok());
  EXPECT_EQ(Evaluate({&file, 1}, Kind::kAppend,
                     [&](meta::Txn& txn) {
                       const auto reply = meta::AppendChunks(txn, append);
                       return StatusOnly(reply);
                     }),
            Outcome::kDone);
  EXPECT_TRUE(status_.ok()) << status_.ToString();
  state_.queue().NoteStored(kOld, state_.queue().last());
  EXPECT_EQ(Commit(), (Inodes{kDir, kOld}));
  EXPECT_EQ(batch_.request.operation_size(), 1);
}

TEST_F(DelegationStateTest, DeletedFileIsDroppedWhenDeletionCommits) {
  Acquire(kDir);
  ASSERT_EQ(Mutate(meta::UnlinkOp{.parent = kDir, .name = "old"}), Outcome::kDone);
  EXPECT_EQ(Commit(), Inodes{kOld});
  EXPECT_EQ(batch_.request.returned_inode_id_size(), 0) << "the leader has granted no delegation on the file";
  EXPECT_EQ(state_.Find(kDir)->phase, Phase::kHeld);
}

// Another mount may have the older file open.
TEST_F(DelegationStateTest, DeletesFileWithDeferredDataOnlyIfItIsNew) {
  Acquire(kDir);
  ASSERT_EQ(Create(kDir, "new"), Outcome::kDone);
  state_.Defer(kOld, {});
  state_.Defer(kFirst, {});
  EXPECT_EQ(Mutate(meta::UnlinkOp{.parent = kDir, .name = "old"}), Outcome::kNotDelegable);
  EXPECT_EQ(Mutate(meta::UnlinkOp{.parent = kDir, .name = "new"}), Outcome::kDone);
}

TEST_F(DelegationStateTest, DeferredFileDoesNotMoveUnderQuota) {
  Acquire(kDir);
  under_quota_ = true;
  Acquire(kOtherDir);
  state_.Defer(kOld, {});
  EXPECT_EQ(Rename("old", kOtherDir), Outcome::kNotDelegable);
}

TEST_F(DelegationStateTest, MutationsContinueInDrainingDirectoryDuringStall) {
  Acquire(kDir);
  state_.Defer(kOld, {});
  state_.Drain(kDir);
  EXPECT_EQ(Create(kDir, "a"), Outcome::kMustWait);
  state_.queue().NoteStalled(kOld);
  EXPECT_EQ(Create(kDir, "a"), Outcome::kDone);
}

TEST_F(DelegationStateTest, ReturnsDelegationThatOnlyLeaderKnows) {
  state_.Drain(kDir);
  Commit();
  ASSERT_EQ(batch_.request.returned_inode_id_size(), 1);
  EXPECT_EQ(batch_.request.returned_inode_id(0), kDir.value);
}

TEST_F(DelegationStateTest, ClearReportsLostDataAndCancelsAcquisitions) {
  Acquire(kDir);
  for (const char* name : {"truncated", "intact"}) ASSERT_EQ(Create(kDir, name), Outcome::kDone);
  ASSERT_EQ(Mutate(meta::SetAttrOp{.inode = kSecond, .size = 5}, Kind::kFileData), Outcome::kDone);
  Commit();
  ASSERT_EQ(Mutate(meta::SetAttrOp{.inode = kFirst, .size = 5}, Kind::kFileData), Outcome::kDone);
  ASSERT_EQ(Mutate(meta::SetAttrOp{.inode = kSecond, .atime = Timestamp{5}}, Kind::kBackground),
            Outcome::kDone);
  state_.Defer(kOld, {});
  state_.BeginAcquire(kOtherDir);
  const auto read = state_.BeginRead();

  std::vector<SessionLoss> losses;
  EXPECT_EQ(state_.Clear(&losses), 2u);
  Inodes lost;
  for (const SessionLoss& loss : losses) {
    EXPECT_TRUE(loss.data && !loss.creation);
    lost.insert(loss.inode);
  }
  EXPECT_EQ(lost, (Inodes{kOld, kFirst})) << "no application has asked for the access time";
  const auto grant = GrantOf(kOtherDir);
  EXPECT_TRUE(state_.EndAcquire(kOtherDir, &grant, *read, {}).ok());
  EXPECT_TRUE(state_.delegations().empty());
  EXPECT_EQ(state_.records().bytes(), 0u);
}

}  // namespace
}  // namespace curvefs::client
