// The kernel's FUSE protocol: <linux/fuse.h>, plus what kernels have added since version 7.38, which Debian
// 12 ships. The values come from include/uapi/linux/fuse.h and are a stable ABI. Private to src/client/fuse.
#pragma once

#include <linux/fuse.h>

#include <cstddef>
#include <cstdint>

namespace curvefs::fuse {

// Version 7.39: allows mmap(MAP_SHARED) of FOPEN_DIRECT_IO files. INIT flags from bit 32 on are sent in
// flags2.
inline constexpr uint64_t kDirectIoAllowMmap = uint64_t{1} << 36;
// Version 7.38 (Linux 6.5): announces FUSE_EXPIRE_ONLY.
inline constexpr uint64_t kHasExpireOnly = uint64_t{1} << 35;
// Version 7.41 (Linux 6.12): allows ID-mapped mounts.
inline constexpr uint64_t kAllowIdmap = uint64_t{1} << 40;
// Version 7.47 (Linux 7.4): forwards syncfs(2), if the mount process has CAP_SYS_ADMIN.
inline constexpr uint64_t kHasSyncFs = uint64_t{1} << 44;

// Opcodes.
inline constexpr uint32_t kStatx = 52;            // Version 7.39.
inline constexpr uint32_t kCopyFileRange64 = 53;  // Version 7.45: COPY_FILE_RANGE with a 64-bit result.

// Notifications.
inline constexpr int32_t kNotifyResend = 7;    // Version 7.40: repeats all requests that have no reply.
inline constexpr int32_t kNotifyIncEpoch = 8;  // Version 7.44: invalidates all dentries.
// Set in the id of a request that the kernel repeats.
inline constexpr uint64_t kUniqueResend = uint64_t{1} << 63;

struct CopyFileRangeOut {
  uint64_t bytes_copied;
};

// The messages of STATX: fuse_statx_in, fuse_sx_time and fuse_statx_out.
struct StatxIn {
  uint32_t getattr_flags, reserved;
  uint64_t fh;
  uint32_t sx_flags, sx_mask;
};
struct StatxTime {
  int64_t sec;
  uint32_t nsec, reserved;
};
struct StatxOut {
  uint64_t attr_valid;
  uint32_t attr_valid_nsec, flags;
  uint64_t spare[2];
  uint32_t mask, blksize;
  uint64_t attributes;
  uint32_t nlink, uid, gid;
  uint16_t mode, spare0;
  uint64_t ino, size, blocks, attributes_mask;
  StatxTime atime, btime, ctime, mtime;
  uint32_t rdev_major, rdev_minor, dev_major, dev_minor;
  uint64_t spare2[14];
};
static_assert(sizeof(StatxIn) == 24 && sizeof(StatxOut) == 288);

// The size of the INIT request before version 7.36, which has no flags2.
inline constexpr size_t kInitInV1Size = 16;
// The size of the SETXATTR request without FUSE_SETXATTR_EXT.
inline constexpr size_t kSetxattrInV1Size = FUSE_COMPAT_SETXATTR_IN_SIZE;

// The largest payload of a READ or WRITE in bytes. This is the kernel's default limit of 256 pages.
inline constexpr uint32_t kMaxTransfer = 1 << 20;

// The alignment of the payload of a WRITE in memory.
inline constexpr uint32_t kPayloadAlignment = 4096;

// The fixed part of a WRITE request; the payload follows.
inline constexpr size_t kWriteHeader = sizeof(fuse_in_header) + sizeof(fuse_write_in);
static_assert(kWriteHeader == 80);

}  // namespace curvefs::fuse
