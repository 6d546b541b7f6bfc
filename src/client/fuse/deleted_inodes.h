// DeletedInodes chooses the error for a request whose inode another mount has deleted.
//
// A file handle needs ESTALE. For a path, ESTALE makes the kernel look the name up again, but only once. If
// the inode from that lookup is deleted too, the program must get ENOENT. A request does not show how its
// inode was found, so this class follows the retry of each thread. Thread-safe.
#pragma once

#include <cerrno>
#include <map>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"

namespace curvefs::fuse {

class DeletedInodes {
 public:
  // Records that the thread has found `inode` by name.
  void NoteLookup(uint32_t thread, InodeId inode) {
    const MutexLock lock(mu_);
    if (const auto retry = retries_.find(thread); retry != retries_.end()) retry->second.found = inode;
  }

  // Records that the thread has opened a file. Its next failure belongs to a new system call.
  void NoteOpened(uint32_t thread) {
    const MutexLock lock(mu_);
    retries_.erase(thread);
  }

  int ChooseErrno(uint32_t thread, InodeId inode, SteadyTime now) {
    if (thread == 0) return ESTALE;  // Callers from another pid namespace are indistinguishable.
    const MutexLock lock(mu_);
    std::erase_if(retries_, [now](const auto& retry) { return retry.second.expiry <= now; });
    if (const auto retry = retries_.extract(thread)) {
      if (retry.mapped().found == inode) return ENOENT;
      if (retry.mapped().failed == inode) return ESTALE;  // The kernel has retried a handle.
    }
    retries_[thread] = {.failed = inode, .expiry = now + std::chrono::seconds(1)};
    return ESTALE;
  }

 private:
  struct Retry {
    InodeId failed, found;
    SteadyTime expiry;
  };

  Mutex mu_;
  std::map<uint32_t, Retry> retries_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::fuse
