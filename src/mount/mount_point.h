// Checks that protect a mount point: no path of the mount process may lead into it, and no CurveFS mount may
// already be serving it. `mount_point` is always a canonical path. All functions may block.
#pragma once

#include <string>
#include <string_view>

#include "base/status.h"

namespace curvefs::mount {

// Returns kInvalid if resolving `path` passes through `mount_point`, including by way of a symbolic link or a
// bind mount. The process would wait for itself when it accessed such a path. `path` need not exist. `what`
// describes it in the error, as in "the log file". An empty `path` or `mount_point` passes.
Status CheckOutsideMount(std::string_view what, const std::string& path, const std::string& mount_point);

// Like CheckOutsideMount, for a directory whose whole tree the process uses: also returns kInvalid if the
// mount point is below `directory`.
Status CheckDisjointFromMount(std::string_view what, const std::string& directory,
                              const std::string& mount_point);

// Returns kBusy if a live CurveFS mount is at `mount_point`. A mount whose process has died passes.
Status CheckNotMounted(const std::string& mount_point);

// Serializes processes that mount on the same directory, so that only one of them passes CheckNotMounted.
// Best effort: any user who can read the directory can hold the lock, so the constructor waits at most 2 s.
class MountPointLock {
 public:
  explicit MountPointLock(const std::string& mount_point);
  ~MountPointLock();
  MountPointLock(const MountPointLock&) = delete;
  MountPointLock& operator=(const MountPointLock&) = delete;

 private:
  int fd_ = -1;
};

}  // namespace curvefs::mount
