// InodeTable has one entry for each inode of a copyset that the client caches or uses. An entry holds the
// right to cache the inode, the cached records, the opens, the file locks and the unsent access time. Like a
// capability of the CephFS client, the right says which records may be used:
//
//   kNone, kLease  --Lease()-->     kLease       A reply has granted a read lease on the attributes.
//   kLease         --Recall()-->    kNone
//   any            --Delegate()-->  kDelegation  The mount may also modify the inode.
//   kDelegation    --Return()-->    kNone
//
// Under kDelegation, Lease() and Recall() do nothing. The leader can reply to a read while a delegated
// operation is still queued, and the attributes in that reply would hide the operation.
//
// The table does no I/O. LeaseCache and Delegations change the rights; OpenInodes, HeldLocks and AccessTimes
// report the other parts to the leader. All of them hold `InodeTable::mu` while they use an entry, and never
// during a request.
#pragma once

#include <absl/container/node_hash_map.h>

#include <algorithm>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <unordered_map>
#include <variant>
#include <vector>

#include "common/base/mutex.h"
#include "meta/model/file_locks.h"
#include "meta/model/ops/names.h"
#include "meta/model/records.h"

namespace curvefs::client {

struct LeasedAttributes {
  meta::Inode inode;
  SteadyTime until = SteadyTime::max();  // An expiry in addition to that of the lease.
};

// The dentries or the extents of an inode, as the leader has sent them under a read lease. They remain valid
// under a delegation until the mount modifies the inode.
struct LeasedRecords {
  struct Found {
    InodeId inode;        // Zero means that the name does not exist.
    bool remote = false;  // The inode is in another copyset.
  };
  // Consecutive entries of a directory.
  struct Page {
    uint64_t after = 0;  // The entries follow this cookie.
    std::vector<meta::DirEntry> entries;
    bool last = false;  // The page reaches the end of the directory.
  };
  // The extent records for the byte range [begin, end) of a file.
  struct Extents {
    uint64_t begin = 0, end = 0;
    std::vector<meta::ChunkRecord> records;
  };
  struct Hash : std::hash<std::string_view> {
    using is_transparent = void;
  };
  struct Directory {
    bool complete = false;  // `names` lists every entry of the directory.
    std::unordered_map<std::string, Found, Hash, std::equal_to<>> names;
    std::vector<std::shared_ptr<const Page>> pages;
  };

  std::unique_ptr<Directory> directory;
  std::vector<std::shared_ptr<const Extents>> extents;
};

// An inode under a delegation, with this mount's modifications.
struct DelegatedInode {
  meta::Inode inode;
  InodeId delegation;  // The delegation that covers it.
  // Positions in the OperationQueue, or 0. An inode with `created` has never been visible to another mount.
  uint64_t created = 0, modified = 0, data_modified = 0;
  uint64_t acknowledged = 0;  // Like `modified`, but without access times and compactions.
  uint64_t named = 0;         // The last operation that had it as an operand, such as the source of a clone.

 private:
  friend class DelegatedRecords;
  // The other records. Nullopt marks a local deletion outside the known ranges.
  std::map<std::string, std::optional<std::string>, std::less<>> records;
  // Ranges in which `records` is complete, from begin to end. They neither overlap nor touch. An inode with
  // `created` is complete without them.
  std::map<std::string, std::string, std::less<>> known;
  size_t bytes = 0;
};

// The opens of an inode, and what the leader knows of them. `confirmed` implies `reported`.
struct OpenState {
  uint32_t count = 0;      // Zero means closed, but not reported as closed yet.
  bool reported = false;   // The leader may consider it open.
  bool confirmed = false;  // The leader has confirmed that it is open.
  bool inherited = false;  // It was open in an earlier session, or under an earlier leader.
  bool watched = false, watch_confirmed = false;
  bool NeedsReport() const { return count > 0 && (!confirmed || watched != watch_confirmed); }
};

class CachedInode {
 public:
  enum class Right { kNone, kLease, kDelegation };
  Right right() const { return static_cast<Right>(state_.index()); }
  // Each returns null unless the inode has that right.
  LeasedAttributes* leased() { return std::get_if<LeasedAttributes>(&state_); }
  const LeasedAttributes* leased() const { return std::get_if<LeasedAttributes>(&state_); }
  DelegatedInode* delegated() const {
    return right() == Right::kDelegation ? std::get<std::unique_ptr<DelegatedInode>>(state_).get() : nullptr;
  }

  void Lease(LeasedAttributes attributes) {
    if (right() != Right::kDelegation) state_ = std::move(attributes);
  }
  void Recall() {
    if (right() == Right::kLease) state_ = std::monostate();
  }
  DelegatedInode& Delegate() {
    if (right() != Right::kDelegation) state_ = std::make_unique<DelegatedInode>();
    return *delegated();
  }
  void Return() {
    CURVEFS_CHECK(right() == Right::kDelegation);
    state_ = std::monostate();
  }

  // Adds this mount's uncommitted access time to attributes of the inode.
  void ApplyAccessTime(meta::Inode* inode) const {
    inode->atime =
        std::max({inode->atime, unsent_atime.value_or(inode->atime), sent_atime.value_or(inode->atime)});
  }
  bool is_open() const { return open && open->count > 0; }
  bool HasLeasedState() const {
    return right() == Right::kLease || records.directory || !records.extents.empty();
  }
  // Returns whether the end of the session would lose more than cached records.
  bool NeedsSession() const {
    return right() == Right::kDelegation || mutations > 0 || open || !locks.empty() || !lost_locks.empty() ||
           unsent_atime || sent_atime;
  }

  LeasedRecords records;
  int mutations = 0;  // This mount's requests in flight that modify the inode. They suspend the lease.
  SteadyTime mutating_since{};  // None of those was sent earlier.
  std::optional<OpenState> open;
  meta::FileLocks locks;
  meta::FileLocks lost_locks;  // Their owners do not know of the loss yet.
  std::optional<Timestamp> unsent_atime, sent_atime;

 private:
  std::variant<std::monostate, LeasedAttributes, std::unique_ptr<DelegatedInode>> state_;
};

class InodeTable {
 public:
  // Acquired after the mutex of the PartitionRouter, and before that of the CopysetClient. The watchers of
  // attributes and losses run under it.
  mutable Mutex mu;

  // Returns an empty entry if the inode has none.
  const CachedInode& Get(InodeId inode) const {
    const auto found = entries_.find(inode);
    return found == entries_.end() ? empty_ : found->second;
  }
  // Returns null if the inode has no entry. An entry does not move until it is removed.
  CachedInode* Find(InodeId inode) {
    const auto found = entries_.find(inode);
    return found == entries_.end() ? nullptr : &found->second;
  }
  CachedInode& FindOrAdd(InodeId inode) { return entries_[inode]; }
  // Calls `change(entry)`, and then removes the entry if it is empty. Anything that can empty an entry must
  // use this.
  template <typename F>
  void Update(InodeId inode, F change) {
    CachedInode& entry = entries_[inode];
    change(entry);
    if (!entry.HasLeasedState() && !entry.NeedsSession()) entries_.erase(inode);
  }

  // Returns the inodes whose entries satisfy `wanted`, in ascending order. It scans the whole table.
  template <typename F>
  std::vector<InodeId> List(F wanted) const {
    std::vector<InodeId> inodes;
    for (const auto& [inode, entry] : entries_) {
      if (std::invoke(wanted, entry)) inodes.push_back(inode);
    }
    std::ranges::sort(inodes);
    return inodes;
  }
  size_t size() const { return entries_.size(); }
  void ShrinkIfSparse() {
    if (entries_.size() < entries_.capacity() / 8) entries_.rehash(0);
  }

 private:
  absl::node_hash_map<InodeId, CachedInode> entries_;
  const CachedInode empty_{};
};

}  // namespace curvefs::client
