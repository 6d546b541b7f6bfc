// ReportedOwners records the owner that the kernel last received for each inode that it caches.
//
// The kernel checks chmod(2) and chown(2) against that owner, however old it is. A shared mount normally
// repeats the check for the caller's uid. With ID-mapped mounts it lacks the uid, and instead verifies that
// the owner has not changed. Thread-safe.
#pragma once

#include <cstdint>
#include <optional>
#include <unordered_map>

#include "common/base/ids.h"
#include "common/base/mutex.h"

namespace curvefs::fuse {

class ReportedOwners {
 public:
  explicit ReportedOwners(bool enabled) : enabled_(enabled) {}

  void Note(InodeId inode, uint32_t uid) {
    if (!enabled_) return;
    const MutexLock lock(mu_);
    owners_[inode.value] = uid;
  }

  void Forget(InodeId inode) {
    if (!enabled_) return;
    const MutexLock lock(mu_);
    owners_.erase(inode.value);
  }

  // Returns nullopt if there is no record, as after a restart of the mount process.
  std::optional<uint32_t> Find(InodeId inode) {
    if (!enabled_) return std::nullopt;
    const MutexLock lock(mu_);
    const auto found = owners_.find(inode.value);
    return found == owners_.end() ? std::nullopt : std::optional(found->second);
  }

 private:
  const bool enabled_;
  Mutex mu_;
  std::unordered_map<uint64_t, uint32_t> owners_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::fuse
