// Channel mounts a FUSE file system and owns the /dev/fuse descriptor that serves it.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "common/base/status.h"

namespace curvefs::fuse {

struct MountOptions {
  std::string fsname = "curvefs";  // The source that df shows. The type is always fuse.curvefs.
  // Lets other users access a mount made by a non-root user, if /etc/fuse.conf permits it. A mount made by
  // root is always accessible to all users.
  bool allow_other = false;
  unsigned long flags = 0;          // Flags of mount(2), such as MS_RDONLY.
  bool default_permissions = true;  // The kernel checks permissions.
  int passed_fd = -1;               // If not -1, a helper has already mounted; see passed_device.h.
};

// Applies one `mount -o` option: ro, rw, suid, nosuid, dev, nodev, exec, noexec, sync, async, dirsync, atime,
// noatime, nodiratime, relatime, strictatime, nosymfollow, allow_other, default_permissions (always on) or
// fsname=NAME. Returns false for any other option.
bool ApplyMountOption(std::string_view option, MountOptions* options);

// Detaches the mount at this path if its connection has ended, so that requests fail with ENOTCONN.
void RemoveDeadMount(const std::string& mountpoint);

// The descriptors of one connection. A request belongs to the descriptor that delivered it, and fails when
// that one is closed. Workers therefore read from clones (FUSE_DEV_IOC_CLONE), which can be closed without
// ending the connection.
struct Devices {
  int main = -1;
  int blocking = -1, nonblocking = -1;  // The clones, or -1 if they could not be created.
};

// Not thread-safe, except Unmount.
class Channel {
 public:
  // Mounts on a directory, with mount(2) if the process is privileged and with fusermount3 otherwise. First
  // removes a dead mount that a crashed process left there. With `options.passed_fd`, it only takes ownership
  // of that descriptor, and `mountpoint` is empty if it is unknown.
  static Result<std::unique_ptr<Channel>> Mount(const std::string& mountpoint, const MountOptions& options);
  // Takes ownership of the descriptors of an existing mount, and creates missing clones. `device` is the
  // mount's st_dev.
  static std::unique_ptr<Channel> Adopt(Devices devices, std::string mountpoint, uint64_t device,
                                        bool is_passed = false);
  // For tests: uses the socket `fd` instead of the device, and mounts nothing.
  static std::unique_ptr<Channel> Over(int fd);
  // Closes the device, so that further operations on the mount fail. Does not unmount.
  ~Channel();

  Channel(const Channel&) = delete;
  Channel& operator=(const Channel&) = delete;

  int fd() const { return fd_; }
  // Returns an absolute path, or an empty string if nothing is mounted or the place is unknown.
  const std::string& mountpoint() const { return mountpoint_; }
  bool is_passed() const { return is_passed_; }  // A helper has mounted, and Unmount does nothing.

  Devices devices() const { return {fd_, blocking_, nonblocking_}; }
  uint64_t device() const { return device_; }

  // Closes the descriptors before destruction. Once no other process has them, all pending and future
  // requests fail.
  void CloseDevice();

  // Returns kBusy if the mount is in use. With `lazy`, detaches it now; it ends when its last user closes it.
  Status Unmount(bool lazy);

  // Sets the kernel's read-ahead size, which INIT can only lower. Does nothing without root.
  void RaiseReadAhead(uint32_t kib) const;

 private:
  Channel(Devices devices, std::string mountpoint, uint64_t device);

  std::atomic<int> fd_, blocking_, nonblocking_;
  std::string mountpoint_;
  uint64_t device_ = 0;  // The mount's st_dev, or 0 if unknown.
  bool is_passed_ = false;
};

}  // namespace curvefs::fuse
