// Channel mounts a FUSE file system and owns the /dev/fuse descriptor that serves it.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"

namespace curvefs::fuse {

struct MountOptions {
  std::string fsname = "curvefs";  // The source that df shows. The type is always fuse.curvefs.
  // Lets other users access a mount made by a non-root user, if /etc/fuse.conf permits it. A mount made by
  // root is always accessible to all users.
  bool allow_other = false;
  unsigned long flags = 0;          // Flags of mount(2), such as MS_RDONLY.
  bool default_permissions = true;  // The kernel checks permissions.
};

// Applies one `mount -o` option: ro, rw, suid, nosuid, dev, nodev, exec, noexec, sync, async, dirsync, atime,
// noatime, nodiratime, relatime, strictatime, allow_other, default_permissions (always on) or fsname=NAME.
// Returns false for any other option.
bool ApplyMountOption(std::string_view option, MountOptions* options);

// Not thread-safe, except Unmount.
class Channel {
 public:
  // Mounts on a directory, with mount(2) if the process is privileged and with fusermount3 otherwise. First
  // removes a dead mount that a crashed process left there.
  static Result<std::unique_ptr<Channel>> Mount(const std::string& mountpoint, const MountOptions& options);
  // For tests: uses the socket `fd` instead of the device, and mounts nothing.
  static std::unique_ptr<Channel> Over(int fd);
  // Closes the device, so that further operations on the mount fail. Does not unmount.
  ~Channel();

  Channel(const Channel&) = delete;
  Channel& operator=(const Channel&) = delete;

  int fd() const { return fd_; }
  // Returns an absolute path, or an empty string if nothing is mounted.
  const std::string& mountpoint() const { return mountpoint_; }

  // Returns a new descriptor for the same connection (FUSE_DEV_IOC_CLONE), or -1. The caller closes it.
  int Clone() const;

  // Closes the device before destruction. Once the clones are closed too, all pending and future requests
  // fail.
  void CloseDevice();

  // Returns kBusy if the mount is in use. With `lazy`, detaches it now; it ends when its last user closes it.
  Status Unmount(bool lazy);

  // Sets the kernel's read-ahead size, which INIT can only lower. Requires root. Returns false on failure.
  bool RaiseReadAhead(uint32_t kib) const;

 private:
  Channel(int fd, std::string mountpoint);

  std::atomic<int> fd_;
  std::string mountpoint_;
  uint64_t device_ = 0;  // The mount's st_dev, or 0 if unknown.
};

}  // namespace curvefs::fuse
