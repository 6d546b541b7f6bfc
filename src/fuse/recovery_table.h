// RecoveryTable records what the next process needs in order to continue serving a FUSE connection: the open
// handles, and which files and directories have changes that are not durable yet. See ADR 0053.
//
// It lives in memory that outlasts the process, and is consistent after every single store, because the
// process can be killed at any instruction. Thread-safe; only one process uses it at a time.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <atomic>
#include <cstdint>
#include <optional>
#include <span>
#include <vector>

#include "base/ids.h"
#include "base/mutex.h"

namespace curvefs::fuse {

class RecoveryTable {
 public:
  static constexpr size_t kBytes = 56 << 20;  // Only the pages in use are ever touched.

  // `memory` has kBytes, is aligned to 8 bytes, and is either zero or was used by another table. It must
  // outlive this object.
  explicit RecoveryTable(void* memory);
  void Clear();  // Call it for a new connection.

  // ---- Handles. The table omits those beyond about a million.

  struct Handle {
    uint64_t id = 0;
    InodeId inode;
    int flags = 0;  // As in open(2).
    // The rest describes the file, and is the same for all its handles.
    bool unsynced = false;  // It has writes that may not be durable.
    bool locked = false;    // The mount holds an advisory lock on it.
    uint64_t length = 0;    // The kernel's length is at least this.
  };
  std::vector<Handle> Handles() const;
  uint64_t next_handle() const;  // Greater than every id that was ever added.
  void AddHandle(uint64_t id, InodeId inode, int flags, uint64_t length);
  void RemoveHandle(uint64_t id);
  bool HasHandle(uint64_t id) const;

  // ---- Files. The table has those that are open, and about half a million closed ones that are unsynced or
  // have an unreported loss. Except for BeginWrite and MarkLoss, these functions ignore all other files.

  // Identifies the writes that a sync covers: all those that had ended when it was issued.
  struct Ticket {
    InodeId inode;
    uint64_t version = 0;  // Zero if another write was in progress, in which case the ticket has no effect.
  };
  // Marks the file as unsynced. The ticket also covers this write.
  Ticket BeginWrite(InodeId inode);
  void EndWrite(InodeId inode);
  Ticket BeginSync(InodeId inode) const;
  std::vector<Ticket> BeginSyncOfUnsynced() const;
  // Marks the file as synced, unless a later write has begun.
  void EndSync(const Ticket& ticket);
  void SetLength(InodeId inode, uint64_t length, bool exactly);  // Without `exactly`, it only grows.
  void SetLocked(InodeId inode, bool locked);
  uint64_t LengthOf(InodeId inode) const;  // See Handle::length.
  // Records that a file may have lost writes, or a directory changes to its entries. TakeLoss clears the
  // record, and returns whether it was set.
  void MarkLoss(InodeId inode);
  bool TakeLoss(InodeId inode);

  // ---- Metadata changes. A change can displace an earlier one; there is space for 16,384 of each kind.

  enum class Change { kEntries, kAttributes };
  void NoteChange(InodeId inode, Change kind);
  // Call these around a sync of all metadata, the second only after a success.
  uint64_t BeginMetadataSync();
  void EndMetadataSync(uint64_t epoch);
  std::vector<InodeId> UnsyncedChanges(std::optional<Change> only = std::nullopt) const;

  // ---- Generations. The kernel discards an inode when a lookup returns another generation.

  uint64_t GenerationOf(InodeId inode) const;
  // Has no effect after 65,536 calls.
  void NewGeneration(InodeId inode);

 private:
  struct Layout;
  struct File {
    uint32_t slot = 0;
    uint32_t handles = 0, writes = 0;  // `writes` counts those in progress.
    uint64_t version = 0;              // Changes when a write begins.
  };
  void Load() CURVEFS_REQUIRES(mu_);
  File* FindOrAddFile(InodeId inode) CURVEFS_REQUIRES(mu_);  // Returns null if the table is full.
  void RemoveFileIfUnused(InodeId inode) CURVEFS_REQUIRES(mu_);

  Layout& shared_;
  mutable Mutex mu_;  // No other mutex is acquired while this one is held.
  absl::flat_hash_map<uint64_t, uint32_t> handle_slots_ CURVEFS_GUARDED_BY(mu_);
  absl::flat_hash_map<InodeId, File> files_ CURVEFS_GUARDED_BY(mu_);
  std::vector<uint32_t> free_handles_ CURVEFS_GUARDED_BY(mu_), free_files_ CURVEFS_GUARDED_BY(mu_);
  absl::flat_hash_map<InodeId, uint64_t> generations_ CURVEFS_GUARDED_BY(mu_);
  uint64_t version_ CURVEFS_GUARDED_BY(mu_) = 0;
};

}  // namespace curvefs::fuse
