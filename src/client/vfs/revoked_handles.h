// RevokedHandles lists the writable handles that have lost a file lock in a restart of the mount process, and
// that the kernel has not released yet. Calls through them fail because their nodes do not have them. That is
// not enough for their mappings, which the kernel writes back through any mapped handle of the file.
//
// Thread-safe.
#pragma once

#include <fcntl.h>

#include <map>
#include <utility>

#include "client/vfs/recovery_table.h"
#include "client/vfs/vfs.h"
#include "common/base/mutex.h"

namespace curvefs::vfs {

class RevokedHandles {
 public:
  // The slot stays in its table, so that the next process finds it too.
  void Add(RecoveryTable::HandleSlot* slot) {
    const MutexLock lock(mu_);
    slots_[{InodeId(slot->inode.get()), slot->id.get()}] = slot;
  }

  // Returns the slot, which the caller must remove from its table, or null if the handle is not listed.
  RecoveryTable::HandleSlot* Take(InodeId inode, HandleId handle) {
    const MutexLock lock(mu_);
    const auto entry = slots_.extract({inode, handle});
    return entry ? entry.mapped() : nullptr;
  }

  bool MayBeMappedWritable(InodeId inode) {
    const MutexLock lock(mu_);
    for (auto it = slots_.lower_bound({inode, 0}); it != slots_.end() && it->first.first == inode; ++it) {
      if ((it->second->flags.get() & O_ACCMODE) == O_RDWR) return true;
    }
    return false;
  }

 private:
  Mutex mu_;
  std::map<std::pair<InodeId, HandleId>, RecoveryTable::HandleSlot*> slots_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
