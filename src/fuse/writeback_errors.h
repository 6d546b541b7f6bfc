// WritebackErrors reports a failed writeback, such as ENOSPC or EDQUOT, to the next write(2).
//
// With its writeback cache, the kernel accepts every write and reports errors only from fsync and close, so a
// program that writes until the disk is full would never stop. However, write(2) sends a GETATTR if the
// kernel has no valid attributes. The handlers therefore invalidate the attributes after a failed writeback,
// and fail the next GETATTR that names an open file, once per failure.
#pragma once

#include <atomic>
#include <map>
#include <optional>

#include "base/ids.h"
#include "base/mutex.h"
#include "base/status.h"

namespace curvefs::fuse {

// Thread-safe.
class WritebackErrors {
 public:
  void Record(InodeId inode, Code code) {
    MutexLock lock(mu_);
    writeback_errors_.insert_or_assign(inode, code);
    any_.store(true, std::memory_order_relaxed);
  }
  // Returns whether any file has an unreported error. Takes no lock.
  bool any() const { return any_.load(std::memory_order_relaxed); }
  // Removes and returns the file's unreported error.
  std::optional<Code> Consume(InodeId inode) {
    MutexLock lock(mu_);
    auto it = writeback_errors_.find(inode);
    if (it == writeback_errors_.end()) return std::nullopt;
    const Code code = it->second;
    writeback_errors_.erase(it);
    any_.store(!writeback_errors_.empty(), std::memory_order_relaxed);
    return code;
  }

 private:
  std::atomic<bool> any_{false};
  Mutex mu_;
  std::map<InodeId, Code> writeback_errors_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::fuse
