// DirectoryAliases moves the kernel's dentry for a directory that another mount has moved.
//
// The kernel allows only one dentry per directory. When a lookup finds the directory under a new parent, the
// kernel moves the dentry. It cannot do so during a cross-directory rename, which holds the lock that the
// move needs, so rename(2) would fail with ESTALE on every attempt (d_splice_alias in fs/dcache.c).
//
// This class therefore *repairs* the dentry on a separate thread. It invalidates the old one, for which the
// lookup waits briefly. That fails if the rename holds the old parent's lock, or if the dentry is in use, for
// example as a working directory. The rename then gets ESTALE and releases its locks, and the kernel retries
// it. The retry is held back at the new parent until the repair has looked the new path up itself.
#pragma once

#include <atomic>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "client/fuse/options.h"
#include "common/base/ids.h"
#include "common/base/loop.h"
#include "common/base/mutex.h"

namespace curvefs::fuse {

// Thread-safe. Uses a few hundred bytes for each directory that the kernel has cached. All parents are the
// kernel's node numbers.
class DirectoryAliases {
 public:
  // The kernel's dentries outlast this process, so the recovery table has a copy of their names, which this
  // constructor restores. Notifications are sent to `fd`. `options` must outlive this object.
  DirectoryAliases(int fd, const SessionOptions& options);

  // Call before replying with an entry for `dir`. Counts one lookup reference, and starts a repair if the
  // parent has changed.
  void NoteLookup(InodeId dir, InodeId parent, std::string_view name);
  // Call before replying that the name is missing or is not a directory.
  void NoteNoDirectory(InodeId parent, std::string_view name);
  InodeId Find(InodeId parent, std::string_view name);  // Returns the kernel's directory of that name, or 0.
  // Returns whether the kernel has the directory under a different name in the same parent.
  bool WasRenamed(InodeId dir, InodeId parent, std::string_view name);
  // Records a rename made through this mount, for which the kernel updates its own dentries.
  void NoteRename(InodeId parent, std::string_view name, InodeId new_parent, std::string_view new_name,
                  bool exchange);
  void Forget(InodeId inode, uint64_t lookups);  // Releases lookup references.
  // Call before replying to `thread` with the attributes of `dir`. Waits briefly for the repair of a
  // subdirectory. Returns false if one is in progress, in which case the kernel must not cache the reply.
  bool AwaitRepairs(InodeId dir, uint32_t thread) { return !has_repairs_ || Await(dir, thread); }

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
  bool Await(InodeId dir, uint32_t thread);
  void Repair(InodeId dir, const Dentry& old, InodeId parent);
  // Returns the mount point and the names that lead from it to `dir`, or nothing if one is unknown.
  std::vector<std::string> PathTo(InodeId dir);

  const int fd_;
  const SessionOptions& options_;
  vfs::RecoveryTable* const table_;
  Mutex mu_;
  CondVar done_;
  std::map<InodeId, Known> known_ CURVEFS_GUARDED_BY(mu_);
  std::map<Dentry, InodeId> directories_ CURVEFS_GUARDED_BY(mu_);
  uint64_t submitted_ CURVEFS_GUARDED_BY(mu_) = 0, invalidated_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::multiset<InodeId> repaired_parents_ CURVEFS_GUARDED_BY(mu_);  // The new parent of each pending repair.
  std::atomic<bool> has_repairs_ = false;
  std::atomic<uint32_t> repair_thread_ = 0;  // The thread that is looking up a path, or 0.
  TaskQueue jobs_;
};

}  // namespace curvefs::fuse
