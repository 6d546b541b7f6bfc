// The trash retains deleted files for a while. See docs/design/metadata.md.
//
// A deletion has the same effects with and without the trash. In addition, it writes a Tombstone into the
// partition of the inode. An orphan that has tombstones is *retired* instead of purged: it loses its orphan
// record and can no longer be opened or linked. It becomes an orphan again when its last tombstone is
// dropped.
#pragma once

#include <vector>

#include "meta/model/ops/descriptor.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

inline constexpr uint32_t kMaxTrashEntriesPerOp = 200;

// The trash is ordered by these ids, so the oldest deletion comes first.
struct TombstoneId {
  Timestamp time;
  InodeId inode;
  friend auto operator<=>(const TombstoneId&, const TombstoneId&) = default;
};

struct TrashEntry {
  Tombstone tombstone;
  Inode inode;  // Its id is 0 if the inode is missing, which fsck reports.
  TombstoneId id() const { return {tombstone.deletion.time, tombstone.inode}; }
};

// Adds the tombstone of an entry that is about to be removed, unless deletion.time is 0. The caller stores
// `child`.
Status AddTombstone(Txn& txn, const Deletion& deletion, const Inode& parent, std::string_view name,
                    Inode* child);

// Reads the entries of the partition of `from.inode`, starting at `from`. A shorter page is the last one.
struct ListTrashOp {
  TombstoneId from;
  uint32_t max_entries = kMaxTrashEntriesPerOp;  // At least 1, and at most the default.
  bool recall = false;  // First recalls all delegations, so that no completed deletion is missing.

  using Reply = std::vector<TrashEntry>;
  OpFlags flags() const { return {}; }
  InodeId routing_inode() const { return from.inode; }
  Operands<1> operands() const { return {{{from.inode, Role::kTrash}}}; }
  Result<Reply> Evaluate(const Reader& reader) const;
};

// Reads the committed inode of a former parent. Unlike GetInodeOp, it recalls no delegation and takes no
// lease, so the expiry does not slow down the mounts that work in the directory.
struct PeekInodeOp {
  InodeId inode;

  using Reply = Inode;
  OpFlags flags() const { return {}; }
  InodeId routing_inode() const { return inode; }
  Operands<1> operands() const { return {{{inode, Role::kTrash}}}; }
  Result<Reply> Evaluate(const Reader& reader) const { return reader.GetInode(inode); }
};

// Replaces a tombstone with an entry in `parent`. Does not restore the quota of a directory. Returns kExists,
// kTooManyLinks, kNotPermitted because of inode flags, or kNotFound if the tombstone or the parent is gone.
struct UndeleteOp {
  TombstoneId id;
  InodeId parent;
  InlineString name;
  Timestamp since;  // Becomes Inode::restored_since of a directory.

  using Reply = Inode;
  OpFlags flags() const { return {.may_span_partitions = true}; }
  InodeId routing_inode() const { return id.inode; }
  Operands<2> operands() const { return {{{id.inode, Role::kTrash}, {parent, Role::kDirectory}}}; }
  Result<Reply> Evaluate(Txn& txn) const;
};

// Deletes tombstones permanently, and returns those that existed, each with its updated inode.
struct DropTombstonesOp {
  std::vector<TombstoneId> ids;  // In one partition, and at most kMaxTrashEntriesPerOp.

  using Reply = std::vector<TrashEntry>;
  OpFlags flags() const { return {}; }
  InodeId routing_inode() const { return ids.empty() ? kRootInode : ids.front().inode; }
  Operands<1> operands() const { return {{{routing_inode(), Role::kTrash}}}; }
  Result<Reply> Evaluate(Txn& txn) const;
};

}  // namespace curvefs::meta
