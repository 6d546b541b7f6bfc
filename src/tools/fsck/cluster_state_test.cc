// A client may crash at any step of a cross-partition transaction. After ResolveTransactions, the metadata
// must be consistent.
#include "tools/fsck/cluster_state.h"

#include <gtest/gtest.h>

#include <functional>
#include <string>
#include <vector>

#include "meta/model/ops/names.h"
#include "meta/model/ops/rename.h"
#include "meta/model/transaction_runner.h"
#include "meta/model/transaction_support_test.h"
#include "test/support/memory_object_store.h"
#include "tools/fsck/fsck_checker.h"

namespace curvefs::tools {
namespace {

using meta::LockedBy;
using meta::PartitionCalls;
using meta::TransactionId;
using meta::Txn;

// A client that crashes after the given number of mutations.
class CrashingClient final : public PartitionCalls {
 public:
  CrashingClient(meta::Partitions& all, int changes) : all_(all), left_(changes) {}
  Status Get(const TransactionId& id, std::string_view key, std::string* value, LockedBy*) override {
    if (dead()) return Code::kUnavailable;
    return meta::LockGuard(all_.OfKey(key), all_.fs, Now(), id).Get(key, value);
  }
  Result<std::optional<KeyValue>> First(const TransactionId& id, std::string_view begin, std::string_view end,
                                        LockedBy*) override {
    if (dead()) return Fail(Code::kUnavailable);
    std::optional<KeyValue> found;
    RETURN_IF_ERROR(meta::LockGuard(all_.OfKey(begin), all_.fs, Now(), id)
                        .Scan(begin, end, [&](std::string_view key, std::string_view value) {
                          found.emplace(key, value);
                          return false;
                        }));
    return found;
  }
  Status Prepare(PartitionId p, const TransactionId& id, PartitionId coordinator,
                 const meta::TransactionPart& part, LockedBy* by) override {
    return Mutate(p, [&](Txn& t) { return meta::Prepare(t, p, id, coordinator, part, by); });
  }
  Status Commit(PartitionId p, const TransactionId& id, const meta::TransactionPart& part,
                const std::vector<PartitionId>& participants, LockedBy* by) override {
    return Mutate(p, [&](Txn& t) { return meta::Commit(t, p, id, part, participants, by); });
  }
  Status Finish(PartitionId p, const TransactionId& id, bool committed) override {
    return Mutate(p, [&](Txn& t) { return meta::Finish(t, p, id, committed); });
  }
  Result<meta::Decision> Resolve(PartitionId p, const TransactionId& id) override {
    if (--left_ < 0) return Fail(Code::kTimedOut);
    return all_.Mutate(p, [&](Txn& t) { return meta::Resolve(t, p, id); });
  }
  Status Forget(PartitionId p, const TransactionId& id) override {
    return Mutate(p, [&](Txn& t) { return meta::Forget(t, p, id); });
  }
  TransactionId NewId() override { return {1, ++last_}; }
  Timestamp Now() override { return Timestamp{all_.now}; }
  void Pause(int) override {}
  bool dead() const { return left_ < 0; }

 private:
  template <typename F>
  Status Mutate(PartitionId p, F&& f) {
    if (--left_ < 0) return Code::kTimedOut;
    return all_.Mutate(p, f);
  }
  meta::Partitions& all_;
  int left_;
  uint64_t last_ = 0;
};

class ClusterStateTest : public testing::Test {
 protected:
  static constexpr PartitionId kRoot{0}, kFar{1}, kFarther{2};

  InodeId MakeRemoteDir(meta::Partitions& all, PartitionId partition, const std::string& name) {
    const InodeId reserved =
        all.Mutate(partition, [&](Txn& t) { return meta::ReserveInode(t, partition, S_IFDIR); })->id;
    CrashingClient client(all, 1000);
    EXPECT_TRUE(meta::RunTransaction(client, fs_, kRoot, [&](Txn& t) -> Result<bool> {
                  ASSIGN_OR_RETURN(const auto made, meta::Create(t, {.parent = kRootInode,
                                                                     .name = name,
                                                                     .mode = S_IFDIR | 0755,
                                                                     .reserved = reserved}));
                  (void)made;
                  return false;
                }).ok());
    return reserved;
  }
  // Merges all partitions into one store, as ClusterState does.
  std::unique_ptr<kv::KVStore> MergePartitions(meta::Partitions& all) {
    auto store = kv::MakeMemoryStore(Disk::Posix(), "");
    kv::WriteBatch batch;
    for (const uint32_t p : {0U, 1U, 2U})
      for (const auto& [key, value] : all.Of(PartitionId(p)).map) batch.Set(key, value);
    const meta::SuperBlock super{.fs = fs_.fs,
                                 .uuid = std::string(16, 'u'),
                                 .chunk_size = kChunkSize,
                                 .block_size = kBlockSize,
                                 .hash_seed = fs_.hash_seed};
    batch.Set(meta::SuperBlockKey(fs_.fs), meta::EncodeSuperBlock(super));
    EXPECT_TRUE(store->Apply(batch.encoded(), 1).ok());
    return store;
  }
  std::string Errors(const kv::View& view) {
    auto objects = store::MakeMemoryObjectStore();
    Checker checker(view, *objects, Checker::Depth::kSizes);
    EXPECT_TRUE(checker.Run().ok());
    std::string text;
    for (const Finding& f : checker.Report().findings)
      if (f.level != Finding::Level::kNote) text += f.kind + ": " + f.what + "\n";
    return text;
  }

  meta::FsContext fs_{.fs = FsId(2), .hash_seed = 7};
};

TEST_F(ClusterStateTest, IsConsistentAfterClientCrashAtAnyStep) {
  int inconsistent = 0, notes = 0;
  bool done = false;
  for (int changes = 0; !done; ++changes) {
    ASSERT_LT(changes, 100);
    meta::Partitions all(fs_);
    const InodeId far = MakeRemoteDir(all, kFar, "far"), farther = MakeRemoteDir(all, kFarther, "farther");
    for (const char* name : {"file", "other"}) {
      ASSERT_TRUE(all.Mutate(kFar, [&](Txn& t) {
        return meta::Create(t, {.parent = far, .name = name, .mode = S_IFREG | 0644});
      }));
    }
    ASSERT_TRUE(all.Mutate(kFar, [&](Txn& t) {
      return meta::Create(t, {.parent = far, .name = "dir", .mode = S_IFDIR | 0755});
    }));
    CrashingClient client(all, changes);
    // Rename a directory and a file into another partition, and create a hard link there.
    auto move = [&](const char* name) {
      return meta::RunTransaction(client, fs_, kFar, [&](Txn& t) -> Result<bool> {
        ASSIGN_OR_RETURN(const auto reply, meta::Rename(t, {.parent = far,
                                                            .name = name,
                                                            .new_parent = farther,
                                                            .new_name = name,
                                                            .kind = meta::RenameKind::kReplace}));
        return reply.moved.is_dir();
      });
    };
    Status s = move("dir");
    if (s.ok()) s = move("file");
    if (s.ok()) {
      s = meta::RunTransaction(client, fs_, kFarther, [&](Txn& t) -> Result<bool> {
        const auto other = t.GetDentry(far, "other");
        if (!other) return Fail(other.error());
        ASSIGN_OR_RETURN(const auto linked, meta::Link(t, other->inode, farther, "linked"));
        (void)linked;
        return false;
      });
    }
    done = s.ok() && !client.dead();
    const auto store = MergePartitions(all);
    inconsistent += !Errors(*store).empty();
    std::vector<Finding> findings;
    const Timestamp later{all.now + std::chrono::nanoseconds(std::chrono::hours(1)).count()};
    ASSERT_TRUE(ResolveTransactions(fs_.fs, later, store.get(), &findings).ok());
    for (const Finding& f : findings) {
      EXPECT_EQ(f.level, Finding::Level::kNote) << f.what;
      ++notes;
    }
    EXPECT_EQ(Errors(*store), "") << "after " << changes << " changes";
  }
  EXPECT_GT(inconsistent, 3) << "unresolved transactions should look inconsistent";
  EXPECT_GT(notes, 3) << "transactions that are an hour old should be reported";
}

TEST_F(ClusterStateTest, DetectsLockWithoutTransaction) {
  meta::Partitions all(fs_);
  const std::string locked = meta::InodeKey(fs_.fs, kRootInode);
  all.Of(kRoot).map[meta::LockKey(locked)] = meta::EncodeLock({.txn = {1, 2}, .coordinator = kFar});
  const auto store = MergePartitions(all);
  std::vector<Finding> findings;
  ASSERT_TRUE(ResolveTransactions(fs_.fs, Timestamp{all.now}, store.get(), &findings).ok());
  ASSERT_EQ(findings.size(), 1u);
  EXPECT_EQ(findings[0].kind, "lock");
  EXPECT_EQ(findings[0].level, Finding::Level::kRepairable);
  EXPECT_EQ(Errors(*store), "");
}

TEST_F(ClusterStateTest, DetectsDamageInAnyPartition) {
  meta::Partitions all(fs_);
  const InodeId far = MakeRemoteDir(all, kFar, "far");
  ASSERT_EQ(Errors(*MergePartitions(all)), "");
  ASSERT_TRUE(all.Mutate(kFar,
                         [&](Txn& t) -> Status {
                           ASSIGN_OR_RETURN(meta::Inode inode, t.GetInode(far));
                           ++inode.nlink;
                           t.PutInode(inode);
                           return {};
                         })
                  .ok());
  EXPECT_NE(Errors(*MergePartitions(all)).find("link-count: inode " + std::to_string(far.value) + " (/far)"),
            std::string::npos);
}

// In a live file system, an object may be deleted between the read of the metadata and the listing.
TEST_F(ClusterStateTest, ReportsMissingObjectOnlyIfStillReferenced) {
  meta::Partitions all(fs_);
  const InodeId far = MakeRemoteDir(all, kFar, "far");
  const auto file = all.Mutate(
      kFar, [&](Txn& t) { return meta::Create(t, {.parent = far, .name = "file", .mode = S_IFREG | 0644}); });
  ASSERT_TRUE(file);
  ASSERT_TRUE(all.Mutate(kRoot, [&](Txn& t) { return t.AllocateObjectIds(kRoot, 9); }));
  ASSERT_TRUE(
      all.Mutate(kFar,
                 [&](Txn& t) -> Status {
                   ASSIGN_OR_RETURN(meta::Inode inode, t.GetInode(file->id));
                   inode.length = 10;
                   t.AddChunk(
                       &inode,
                       {.len = 10, .object_id = ObjectId(9), .object_inode = file->id, .object_size = 10}, 1);
                   t.PutInode(inode);
                   return {};
                 })
          .ok());
  const auto store = MergePartitions(all);
  auto objects = store::MakeMemoryObjectStore();
  for (const bool named : {true, false}) {
    Checker checker(*store, *objects, Checker::Depth::kSizes, nullptr, [&](const auto&) {
      return Result<std::unordered_set<uint64_t>>(named ? std::unordered_set<uint64_t>{9}
                                                        : std::unordered_set<uint64_t>());
    });
    ASSERT_TRUE(checker.Run().ok());
    EXPECT_EQ(checker.Report().errors, named ? 1u : 0u);
    EXPECT_EQ(checker.Report().counts.contains("missing-object"), named);
  }
  // The name of an object includes the file system id.
  const store::ObjectName name{
      .object_id = ObjectId(9), .block = 0, .compaction = 0, .fs = fs_.fs, .inode = file->id};
  ASSERT_TRUE(objects->Put(name, {BufferSlice::CopyOf("0123456789")}));
  Checker checker(*store, *objects, Checker::Depth::kSizes);
  ASSERT_TRUE(checker.Run().ok());
  EXPECT_EQ(checker.Report().errors, 0u);
  EXPECT_TRUE(checker.leaked().empty());
}

TEST_F(ClusterStateTest, LentObjectMustExistOnlyWhileTheBorrowerUsesIt) {
  meta::Partitions all(fs_);
  const InodeId dir = MakeRemoteDir(all, kFar, "far");
  const auto file = all.Mutate(
      kFar, [&](Txn& t) { return meta::Create(t, {.parent = dir, .name = "copy", .mode = S_IFREG | 0644}); });
  ASSERT_TRUE(file);
  meta::ChunkRecord extent{
      .len = 10, .object_id = ObjectId(9), .object_inode = InodeId(7), .object_size = 10};
  all.Of(kRoot).map[meta::LoanKey(fs_.fs, kRoot, ObjectId(5))] = meta::EncodeChunk(InodeId(), extent);
  EXPECT_FALSE(Errors(*MergePartitions(all)).contains("missing-object"));

  extent.loan = ObjectId(5);
  const auto borrow = [&](Txn& t) {
    meta::Inode inode = *file;
    inode.length = extent.len;
    t.AddChunk(&inode, extent, 1);
    t.PutInode(inode);
    return Status();
  };
  ASSERT_TRUE(all.Mutate(kFar, borrow).ok());
  EXPECT_TRUE(Errors(*MergePartitions(all)).contains("missing-object"));
}

}  // namespace
}  // namespace curvefs::tools
