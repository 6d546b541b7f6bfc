// Txn: the context in which one metadata operation is evaluated. The leader evaluates an operation first and
// then replicates the resulting writes.
//
// An operation (src/meta/model/ops) reads through the transaction, which overlays its own writes on the
// copyset's state. If it succeeds, the writes become one batch in the log. If it fails, the transaction is
// discarded. Evaluation is deterministic: it reads only the view and gets the time as an argument. Not
// thread-safe.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/layout.h"
#include "common/base/limits.h"
#include "common/base/status.h"
#include "meta/kv/overlay.h"
#include "meta/kv/view.h"
#include "meta/model/keys.h"
#include "meta/model/records.h"

namespace curvefs::meta {

// Bounds a walk along parents, which can form a cycle if they change meanwhile or are corrupt.
inline constexpr int kMaxAncestorWalk = 10'000;

// The parameters of a file system that operations depend on.
struct FsContext {
  FsId fs{1};
  uint64_t hash_seed = 0;
  uint64_t chunk_size = kChunkSize;
  bool track_usage = false;  // Transactions record their effect on directory usage.
  bool encrypted = false;    // File data is stored only in encrypted objects, so inline records are rejected.
  InodeId root = kRootInode;  // In a fork of a directory, that directory.
  ForkBase base{};
  uint64_t max_file_size() const { return MaxFileSize(chunk_size); }
};

// Typed read access to the metadata, for read-only operations. `view` and `fs` must outlive it.
class Reader {
 public:
  Reader(const kv::View& view, const FsContext& fs) : view_(view), fs_(fs) {}

  Result<Inode> GetInode(InodeId id) const;                               // kNotFound
  Result<Inode> GetDirectory(InodeId id) const;                           // kNotFound, kNotDirectory
  Result<Dentry> GetDentry(InodeId parent, std::string_view name) const;  // kNotFound
  Result<PartitionRecord> GetPartition(PartitionId partition) const;  // All zeros if there is no record yet.
  Result<SuperBlock> GetSuperBlock() const;                           // kNotFound
  Result<bool> IsOrphan(InodeId id) const;
  Result<bool> HasEntries(InodeId dir) const;
  // Visits the chunk records under the keys [begin, end) that overlap [from, to), in key order, until `visit`
  // returns false.
  Status ScanChunks(InodeId inode, std::string_view begin, std::string_view end, uint64_t from, uint64_t to,
                    const std::function<bool(ChunkRecord&&)>& visit) const;
  // Returns the records of one chunk, ordered by sequence.
  Result<std::vector<ChunkRecord>> ChunkRecords(InodeId inode, uint32_t chunk_index) const;

  const kv::View& view() const { return view_; }
  const FsContext& fs() const { return fs_; }

 private:
  const kv::View& view_;
  const FsContext& fs_;
};

// What an inode contributes to the usage of its primary parent and of its owners.
struct UsageShare {
  InodeId primary_parent;  // 0 if the inode has no name.
  bool is_dir = false;
  uint64_t bytes = 0;           // The length of a regular file, and otherwise 0.
  InodeId user{}, group{};      // See owner_subject.h. 0 if the inode has no name.
  uint64_t snapshot_bytes = 0;  // See Inode. Unlike the rest, it also counts toward the directory itself.
  friend bool operator==(const UsageShare&, const UsageShare&) = default;
};
UsageShare ShareOf(const Inode& inode);
// Returns the share that the inode would have with the primary parent `dir`.
UsageShare ShareIn(InodeId dir, const Inode& inode);
struct UsageChange {
  InodeId inode;
  UsageShare before, after;
};

// How far a transaction may exceed a quota of bytes, so that a full directory can still be rolled back.
enum class QuotaCredit {
  kNone,
  kRetained,  // By what the snapshots of directories retain below it. For data that comes from a snapshot.
  kDouble,    // By the quota itself. For a snapshot that a command needs.
};

class Txn : public Reader {
 public:
  Txn(const kv::View& base, const FsContext& fs, Timestamp now);
  Txn(const Txn&) = delete;
  Txn& operator=(const Txn&) = delete;

  Timestamp now() const { return now_; }

  // Starts the next of several operations that a client has evaluated under a delegation. The operation
  // happens at `now`. If it creates an inode, that gets the id `new_inode`; with 0, it fails with kNoSpace.
  void BeginDelegatedOperation(Timestamp now, InodeId new_inode) {
    now_ = now;
    assigned_inode_ = new_inode;
  }
  // Returns the `new_inode` of the current delegated operation, or 0 once the operation has used it.
  InodeId unused_inode_id() const { return assigned_inode_.value_or(InodeId()); }

  // Like those of Reader, but they also record the inode's initial usage share. Read an existing inode
  // through them before PutInode.
  Result<Inode> GetInode(InodeId id) const;
  Result<Inode> GetDirectory(InodeId id) const;

  void PutInode(const Inode& inode);
  void DeleteInode(const Inode& inode);
  // Adds or removes a dentry and updates the parent's times, length and link count. The directory with a
  // file's first name becomes its primary parent, and each additional name gets a link record. When the
  // primary name is removed, another takes its place. The caller must store both inodes with PutInode.
  void AddDentry(Inode* parent, std::string_view name, Inode* child);
  Status RemoveDentry(Inode* parent, std::string_view name, Inode* child);
  // Deletes the quota of a directory that is being removed. The caller stores the inode.
  void DropQuota(Inode* dir);
  // Records that nothing refers to the object any more. It is deleted after this transaction commits.
  void PutFreed(const ObjectRef& object);
  // Marks an inode without links to be purged, or clears the mark.
  void PutOrphan(InodeId id);
  void DeleteOrphan(InodeId id);

  // Allocates an inode id and counts the inode. Returns kNoSpace if the partition has no ids left.
  Result<InodeId> NewInode(PartitionId partition);
  // Allocates `n` consecutive inode counters for later use and returns the first. Can fail like NewInode.
  Result<uint64_t> ReserveInodeIds(PartitionId partition, uint64_t n);
  // Allocates `n` consecutive object ids and returns the first.
  Result<ObjectId> AllocateObjectIds(PartitionId partition, uint32_t n);
  Status SetSweepFrom(PartitionId partition, uint64_t object_id);  // See PartitionRecord::sweep_from.

  // The next three methods maintain the byte counts of the inode and the partition; the caller stores the
  // inode. RemoveChunk and ShrinkChunk also maintain the object's references. After AddChunk, the caller must
  // do that with AddNewObject or ChangeRefs. AddChunk uses `sequence` instead of record.sequence.
  void AddChunk(Inode* inode, const ChunkRecord& record, uint64_t sequence);
  Status RemoveChunk(Inode* inode, const ChunkRecord& record);
  // Restricts a record to [offset, offset + len), which must lie within it. Its sequence does not change.
  Status ShrinkChunk(Inode* inode, const ChunkRecord& old, uint64_t offset, uint64_t len);

  // Adds `delta` to the reference count of the record's object or loan, and frees it at zero. `partition`
  // holds the record.
  Status ChangeRefs(PartitionId partition, const ChunkRecord& record, int64_t delta);
  // Registers the record's object as new. `uses` records of this transaction refer to `bytes` bytes of it.
  // `users` is the sorted list of their chunks.
  void AddNewObject(const ChunkRecord& record, uint64_t uses, uint64_t bytes,
                    std::vector<SharedObject::User> users);

  void Set(std::string_view key, std::string value) { overlay_.Set(key, std::move(value)); }
  void Del(std::string_view key) { overlay_.Del(key); }

  // Makes the operation fail unless the quotas would allow `change` as well. The change is not applied.
  void RequireSpaceFor(const UsageChange& change) { required_ = change; }
  const std::optional<UsageChange>& required_space() const { return required_; }
  // Exempts the operation from quota checks, because its space was charged earlier or it releases space.
  void BypassQuotas() { bypass_quotas_ = true; }
  // Lets the transaction exceed byte quotas by a bounded amount; see UsageTree::CheckWithExcess.
  void AllowQuotaExcess() { quota_excess_ = true; }
  void GrantQuotaCredit(QuotaCredit credit) { credit_ = credit; }
  QuotaCredit quota_credit() const { return credit_; }
  // Undoes RequireSpaceFor, BypassQuotas and AllowQuotaExcess.
  void ResetQuotaChecks() {
    required_.reset();
    bypass_quotas_ = quota_excess_ = false;
  }
  bool allows_quota_excess() const { return quota_excess_; }
  bool bypasses_quotas() const { return bypass_quotas_; }

  // Records that a directory moves to another parent. Such moves must be serialized to prevent cycles
  // (meta/model/lock_guard.h).
  void NoteDirectoryMove() { moves_directory_ = true; }
  bool moves_directory() const { return moves_directory_; }

  // The results of the evaluation.
  bool empty() const { return overlay_.empty() && counters_.empty(); }
  Result<kv::WriteBatch> ToBatch();  // kTooBig if it exceeds the batch limits.
  // The inodes whose usage share changed. Empty unless FsContext::track_usage is set.
  std::vector<UsageChange> usage_changes() const;
  std::vector<UsageChange> changes_to_check() const;  // Also includes required_space().
  // These objects must be durable before the batch is.
  const std::vector<ObjectRef>& new_objects() const { return new_objects_; }
  const std::vector<InodeId>& new_orphans() const { return new_orphans_; }
  // These objects may be deleted once the batch is durable.
  const std::vector<ObjectRef>& freed_objects() const { return freed_objects_; }
  // Packs that the operation left less than half in use.
  const std::vector<ObjectId>& underused_packs() const { return underused_packs_; }

 private:
  // Returns the partition's counters for modification. The pointer is valid until the next call.
  Result<PartitionRecord*> Counters(PartitionId partition);
  void CountBytes(Inode* inode, int64_t delta);
  void CountObject(const ChunkRecord& record, bool added);
  Status RemoveLinkRecord(InodeId parent, std::string_view name, Inode* child);
  UsageChange& TrackUsageOf(InodeId id, const UsageShare& before) const;
  Result<ObjectRefs> Refs(PartitionId partition, const ChunkRecord& record, bool* stored) const;
  Result<bool> Revive(PartitionId partition, const ChunkRecord& record);
  void PutRefs(PartitionId partition, const ChunkRecord& record, const ObjectRefs& refs);

  kv::Overlay overlay_;
  Timestamp now_;
  std::optional<InodeId> assigned_inode_;  // Set only for delegated operations.
  // The counters of the partitions that the operation touches. There is almost always just one.
  struct Counted {
    PartitionId partition;
    PartitionRecord record;
  };
  std::vector<Counted> counters_;
  std::vector<InodeId> new_orphans_;
  std::vector<ObjectRef> new_objects_, freed_objects_;
  mutable std::vector<UsageChange> shares_;     // One per inode, in the order of first access.
  mutable std::map<InodeId, size_t> share_of_;  // An index into shares_, built only when that is long.
  std::optional<UsageChange> required_;
  bool bypass_quotas_ = false, quota_excess_ = false;
  bool moves_directory_ = false;
  QuotaCredit credit_ = QuotaCredit::kNone;
  std::vector<ObjectId> underused_packs_;
};

}  // namespace curvefs::meta
