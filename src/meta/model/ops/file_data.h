// Operations on the chunk records that map a file's bytes to objects: appending, hole punching, cloning,
// compaction and purging. Functions that take a file return kNotFound if it does not exist, and kIsDirectory
// or kInvalid if it is not a regular file.
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "meta/model/ops/attributes.h"
#include "meta/model/ops/descriptor.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

// Statistics of a chunk after an append. The client uses them to decide when to compact.
struct ChunkState {
  uint32_t chunk_index = 0;
  uint32_t records = 0;
  uint64_t live_bytes = 0;  // The total length of the records that hold data.
  uint64_t inline_bytes = 0;
  bool overwritten = false;  // The append overwrote data that is stored in objects.
};

struct AppendRequest {
  InodeId inode;
  std::vector<ChunkRecord> records;  // Each lies within one chunk. Their sequences are ignored.
  std::optional<Timestamp> written;  // The time of the write. Without it, mtime and ctime do not change.
  // The next two are preconditions. If one does not hold, the file is left unchanged with kBusy.
  // The first record was derived from the records that it overlaps, and this is their FingerprintOf().
  std::optional<uint64_t> base_fingerprint;
  std::optional<uint64_t> length;       // The expected length of the file.
  std::optional<SetAttrOp> attributes;  // Applied to the same file after the records. Must not set a size.
  std::optional<uint64_t> version;      // The expected Inode::version. A mismatch gives kStale.
  // The write has been acknowledged to an application, so the data may exceed a quota by a bounded amount.
  bool acknowledged = false;
};
struct AppendReply {
  Inode inode;
  std::vector<ChunkState> chunks;
};
// Adds the records, in order, as the newest of their chunks. Removes or shrinks the records that they cover
// and extends the file. Returns kBusy if a precondition fails, kInvalid if a record crosses a chunk boundary,
// and kFileTooBig if it ends beyond the maximum file size.
Result<AppendReply> AppendChunks(Txn& txn, const AppendRequest& request);
// Appends to several distinct files, whose records may share objects. kNotFound, kBusy, kStale and
// kNotPermitted (the file is immutable) are reported per file and leave only that file unchanged. Any other
// error, or a file that appears twice, fails the whole call.
Result<std::vector<Result<AppendReply>>> AppendChunks(Txn& txn, const std::vector<AppendRequest>& requests);

struct ReplaceRequest {
  InodeId inode;
  std::vector<ChunkRecord> before, after;  // All lie in the same chunk.
};
// Commits a compaction: replaces the records `before` by `after`, which hold the same data (see
// meta/model/replacement.h). Returns one status per request: kNotFound, or kBusy if the chunk has changed in
// a conflicting way or appears in an earlier request. Any other error fails the whole call.
Result<std::vector<Status>> ReplaceChunks(Txn& txn, const std::vector<ReplaceRequest>& requests);

// Makes [offset, offset + len) read as zeros without changing the file's length. Sets mtime and ctime.
Result<Inode> ZeroRange(Txn& txn, InodeId inode, uint64_t offset, uint64_t len, bool kill_suid_gid);

struct ZeroRangeOp {
  InodeId inode;
  uint64_t offset = 0;
  uint64_t len = 0;
  bool kill_suid_gid = false;

  using Reply = Inode;
  OpFlags flags() const { return {.file_data = true, .needs_intact_locks = true}; }
  InodeId routing_inode() const { return inode; }
  Operands<1> operands() const { return {{{inode}}}; }
  Result<Reply> Evaluate(Txn& txn) const { return ZeroRange(txn, inode, offset, len, kill_suid_gid); }
};

// Implements fallocate(2). If `extend` is set, raises the length to `end`. No space is reserved.
Result<Inode> Allocate(Txn& txn, InodeId inode, uint64_t end, bool extend, bool kill_suid_gid);

struct AllocateOp {
  InodeId inode;
  uint64_t end = 0;
  bool extend = false;
  bool kill_suid_gid = false;

  using Reply = Inode;
  OpFlags flags() const { return {.file_data = true, .needs_intact_locks = true}; }
  InodeId routing_inode() const { return inode; }
  Operands<1> operands() const { return {{{inode}}}; }
  Result<Reply> Evaluate(Txn& txn) const { return Allocate(txn, inode, end, extend, kill_suid_gid); }
};

struct CloneReply {
  uint64_t bytes = 0;  // The length of the prefix that was cloned: at least 1, unless `len` is 0.
  Inode to;
};

// The contents of `len` bytes of a file. The records are ordered, do not overlap, and have offsets that are
// relative to the start of the range. Holes have no records.
struct SharedRange {
  uint64_t len = 0;
  std::vector<ChunkRecord> records;
};

// Returns a prefix of the range that has at most `max_records` records and about `max_bytes` of inline data.
// It is not empty unless `len` is 0. Returns kInvalid if the range exceeds the file.
Result<SharedRange> ReadSharedRange(const Reader& reader, InodeId from, uint64_t offset, uint64_t len,
                                    uint32_t max_records, uint64_t max_bytes);

// Overwrites the file at `offset` with `range`, and adds the references to its objects.
Result<Inode> WriteSharedRange(Txn& txn, const SharedRange& range, InodeId to, uint64_t offset,
                               bool kill_suid_gid);

struct CloneRangeOp;

// Implements copy_file_range(2) by sharing the source's objects with the target. The source range must lie
// within the source file (kInvalid), and ranges within one file must not overlap. One call shares at most
// `max_records` records, so it may clone only a prefix.
Result<CloneReply> CloneRange(Txn& txn, const CloneRangeOp& request);

struct CloneRangeOp {
  static constexpr uint32_t kMaxRecords = 4096;

  InodeId from;
  uint64_t from_offset = 0;
  InodeId to;
  uint64_t to_offset = 0;
  uint64_t len = 0;
  uint32_t max_records = kMaxRecords;
  bool kill_suid_gid = false;
  // If set, `from` is read in this snapshot. Evaluate cannot do that, so the client uses a loan (loans.h).
  SnapshotId from_snapshot;
  std::string_view from_mac{};  // See RunTransactionRequest.source_mac.

  using Reply = CloneReply;
  OpFlags flags() const { return {.file_data = true, .needs_intact_locks = true}; }
  InodeId routing_inode() const { return to; }
  Operands<2> operands() const { return {{{from}, {to}}}; }
  Result<Reply> Evaluate(Txn& txn) const { return CloneRange(txn, *this); }
};

// Truncates the file to `length`. If that would remove more than `max_records` records (at least 1),
// truncates it only to the start of the last `max_records` records and returns false. Sets inode->length; the
// caller stores the inode.
Result<bool> TruncateRecords(Txn& txn, Inode* inode, uint64_t length, uint32_t max_records);

// Removes up to `max_records` chunk records of an orphan, and the inode itself once none are left. Returns
// false if more calls are needed. If the inode is not an orphan, does nothing and returns true.
// An orphan that has tombstones is only retired (trash.h).
Result<bool> PurgeOrphan(Txn& txn, InodeId inode, uint32_t max_records);

// The size that RecordsInRange assumes for a record, not counting its inline data.
inline constexpr uint64_t kRecordBytes = 128;

// Returns the records that overlap [offset, offset + len), in key order. Stops with kTooBig as soon as their
// total size exceeds `max_bytes`. Does not check that the file exists.
Result<std::vector<ChunkRecord>> RecordsInRange(const Reader& reader, InodeId inode, uint64_t offset,
                                                uint64_t len, uint64_t max_bytes = UINT64_MAX);

}  // namespace curvefs::meta
