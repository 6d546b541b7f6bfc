// The kernel's FUSE protocol: <linux/fuse.h>, plus what kernels have added since version 7.38, which Debian
// 12 ships. The values come from include/uapi/linux/fuse.h and are a stable ABI. Private to src/fuse.
#pragma once

#include <linux/fuse.h>

#include <cstdint>

namespace curvefs::fuse {

// Version 7.39: allows mmap(MAP_SHARED) of FOPEN_DIRECT_IO files. INIT flags from bit 32 on are sent in
// flags2.
inline constexpr uint64_t kDirectIoAllowMmap = uint64_t{1} << 36;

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

// The size of the INIT request before version 7.36, which has no flags2.
inline constexpr size_t kInitInV1Size = 16;
// The size of the SETXATTR request without FUSE_SETXATTR_EXT.
inline constexpr size_t kSetxattrInV1Size = FUSE_COMPAT_SETXATTR_IN_SIZE;

// The largest payload of a READ or WRITE in bytes. This is the kernel's default limit of 256 pages.
inline constexpr uint32_t kMaxTransfer = 1 << 20;

inline constexpr uint32_t kPageSize = 4096;

// The fixed part of a WRITE request; the payload follows.
inline constexpr size_t kWriteHeader = sizeof(fuse_in_header) + sizeof(fuse_write_in);
static_assert(kWriteHeader == 80);

}  // namespace curvefs::fuse
