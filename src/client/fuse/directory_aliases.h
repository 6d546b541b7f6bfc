// DirectoryAliases invalidates the kernel's old dentry for a directory that another mount has moved.
//
// The kernel allows only one dentry per directory. When a lookup finds the directory under a new parent, the
// kernel moves the dentry. It cannot do so during a cross-directory rename, which holds the lock that the
// move needs, so rename(2) would fail with ESTALE on every attempt (d_splice_alias in fs/dcache.c).
//
// This class therefore invalidates the old dentry before the lookup is answered. Invalidation needs the old
// parent's lock, which the same rename may hold, so it runs on a separate thread, and the lookup waits only
// briefly. If that wait times out, the rename gets ESTALE and releases its locks, and the kernel retries it.
//
// Known limitation: a dentry that a system call is using cannot be invalidated. If a cross-directory rename
// is also in progress, a lookup of the new name fails with ESTALE and has no effect.
#pragma once

#include <atomic>
#include <map>
#include <string>
#include <string_view>
#include <utility>

#include "client/fuse/job_queue.h"
#include "client/vfs/recovery_table.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"

namespace curvefs::fuse {

// Thread-safe. Uses a few hundred bytes for each directory that the kernel has cached.
class DirectoryAliases {
 public:
  // The kernel's dentries outlast this process, so `table` has a copy of their names, which this constructor
  // restores. It may be null, and must outlive this object.
  explicit DirectoryAliases(vfs::RecoveryTable* table);

  // Call before replying with an entry for `dir`. Counts one lookup reference, and invalidates the old
  // dentry through `fd` if the parent has changed.
  void NoteLookup(int fd, InodeId dir, InodeId parent, std::string_view name);
  // Records a rename made through this mount, for which the kernel updates its own dentries.
  void NoteRename(InodeId parent, std::string_view name, InodeId new_parent, std::string_view new_name,
                  bool exchange);
  void Forget(InodeId inode, uint64_t lookups);  // Releases lookup references.
  // Call before a lookup. Waits briefly for invalidations that did not finish in time.
  void AwaitOverdue() {
    if (overdue_.load(std::memory_order_relaxed)) Await();
  }

  void Stop() { jobs_.Stop(); }

 private:
  using Dentry = std::pair<InodeId, std::string>;
  struct Known {
    Dentry dentry;  // Empty if unknown.
    uint64_t lookups = 0;
    vfs::RecoveryTable::NameSlot* slot = nullptr;  // Null if the table is missing or full.
  };
  void Put(InodeId dir, Dentry dentry) CURVEFS_REQUIRES(mu_);
  InodeId RemoveDentry(const Dentry& dentry) CURVEFS_REQUIRES(mu_);
  void Await();
  bool WaitFor(uint64_t number) CURVEFS_REQUIRES(mu_);

  vfs::RecoveryTable* const table_;
  Mutex mu_;
  CondVar done_;
  std::map<InodeId, Known> known_ CURVEFS_GUARDED_BY(mu_);
  std::map<Dentry, InodeId> directories_ CURVEFS_GUARDED_BY(mu_);
  uint64_t submitted_ CURVEFS_GUARDED_BY(mu_) = 0, finished_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::atomic<bool> overdue_{false};
  JobQueue jobs_{/*max_threads=*/1};
};

}  // namespace curvefs::fuse
