// The ioctls of chattr(1) and lsattr(1); see ioctl_iflags(2). Since Linux 5.13 the kernel sends both forms on
// its own behalf. The values come from <linux/fs.h>, which conflicts with <sys/mount.h>. Private to
// src/client/fuse.
#pragma once

#include <sys/ioctl.h>

#include <cstdint>

namespace curvefs::fuse {

// struct fsxattr.
struct FsXattr {
  uint32_t xflags, extent_size, extents, project, cow_extent_size, pad[2];
};

// FS_IOC_GETFLAGS and FS_IOC_SETFLAGS declare a long, but pass an int.
inline constexpr uint32_t kGetFlagsIoctl = _IOR('f', 1, long), kSetFlagsIoctl = _IOW('f', 2, long);
inline constexpr uint32_t kGetFsXattrIoctl = _IOR('X', 31, FsXattr),
                          kSetFsXattrIoctl = _IOW('X', 32, FsXattr);

// The bits that one form of the ioctls uses.
struct FlagBits {
  uint32_t immutable, append_only;
};
inline constexpr FlagBits kFlagBits{0x10, 0x20};    // FS_IMMUTABLE_FL, FS_APPEND_FL
inline constexpr FlagBits kFsXattrBits{0x8, 0x10};  // FS_XFLAG_IMMUTABLE, FS_XFLAG_APPEND

}  // namespace curvefs::fuse
