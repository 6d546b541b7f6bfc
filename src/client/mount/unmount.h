// Implements `curvefs umount`: detaches a mount and waits until its process has stored all data.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "common/base/clock.h"
#include "common/base/status.h"

namespace curvefs::mount {

struct UnmountProgress {
  int64_t pid = 0;  // The process that served the mount.
  uint64_t pending_objects = 0, pending_bytes = 0;
};

struct UnmountOptions {
  bool lazy = false;          // As umount -l. Does not wait for the process.
  bool force = false;         // As umount -f, which aborts blocked requests. Does not wait for the process.
  bool skip_uploads = false;  // Leaves pending uploads in the write-back cache for the next mount.
  Duration timeout{};         // Limits the wait for the process. Zero means no limit.
  // Called about once a second during the wait. May be null.
  std::function<void(const UnmountProgress&)> progress;
};

// Returns kBusy if the mount is in use, and kTimedOut if the process is still running after the timeout.
// Returns kIo if the mount is gone but its process failed to store all data. Without root privileges, it runs
// fusermount3.
Status Unmount(const std::string& path, const UnmountOptions& options);

}  // namespace curvefs::mount
