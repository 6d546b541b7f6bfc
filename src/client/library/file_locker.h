// FileLocker implements the advisory locks of a library client. The metaservers manage the locks of a cluster
// file system. For a standalone file system and for snapshots, this class has a table of its own.
#pragma once

#include <atomic>
#include <map>
#include <optional>

#include "client/vfs/vfs.h"
#include "common/base/mutex.h"
#include "meta/model/file_locks.h"

namespace curvefs::library {

// Thread-safe. The owner of a lock is the handle through which it was acquired.
class FileLocker {
 public:
  FileLocker(vfs::Vfs& vfs, bool is_cluster) : vfs_(vfs), is_cluster_(is_cluster) {}

  // Acquires, converts or releases a lock. After a conflict, returns kWouldBlock, or with `wait` retries. A
  // wait ends with kInterrupted if the thread handles a signal, and after CancelWaits.
  Status SetLock(InodeId inode, vfs::HandleId handle, meta::FileLock lock, bool wait);
  // Returns a lock that conflicts with `wanted`, if there is one.
  Result<std::optional<meta::FileLock>> FindConflict(InodeId inode, vfs::HandleId handle,
                                                     meta::FileLock wanted);
  // Removes the handle's locks from the local table. Vfs::Release does the same for the metaservers.
  void ReleaseLocalLocks(InodeId inode, vfs::HandleId handle);
  // Ends all current and future waits.
  void CancelWaits() { cancelled_ = true; }

 private:
  bool IsLocal(InodeId inode) const { return !is_cluster_ || IsSnapshotInode(inode); }
  Status TrySetLock(InodeId inode, const meta::FileLock& lock);

  vfs::Vfs& vfs_;
  const bool is_cluster_;
  std::atomic<bool> cancelled_{false};
  Mutex mu_;  // A leaf lock.
  std::map<InodeId, meta::FileLocks> local_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::library
