// Checks that prevent two CurveFS mounts on the same directory. `mount_point` is always a canonical path. All
// functions may block.
#pragma once

#include <string>

#include "client/local_state/mount_table.h"
#include "common/base/status.h"

namespace curvefs::mount {

// Fails all requests to `mount` if its processes were killed, but a child of fuse::WaitForKernel keeps the
// connection open. That child waits for a lock whose holder waits for a reply, so neither would ever
// continue. Best effort.
void AbortOrphanedConnection(const fs::MountEntry& mount);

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
