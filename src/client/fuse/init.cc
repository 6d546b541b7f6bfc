#include "client/fuse/init.h"

#include <unistd.h>

#include <algorithm>

#include "common/base/format.h"

namespace curvefs::fuse {
namespace {

constexpr uint32_t kOldestMinor = 27;  // Linux 4.18.
constexpr uint32_t kOwnMinor = 38;     // Does not depend on the headers of the build machine.

constexpr uint16_t kCongestion = 48;

// These flags are deliberately not enabled by default:
//  - POSIX_LOCKS, FLOCK_LOCKS: with a single mount, the kernel's own locks are sufficient.
//  - AUTO_INVAL_DATA: pages are invalidated explicitly, not whenever the mtime changes.
//  - HANDLE_KILLPRIV: unlike _V2, it does not report whether the caller may preserve set-id bits.
//  - ALLOW_IDMAP: most requests then lack the uid and gid, even if no mount is ID-mapped.
//  - SPLICE_*: copying cached data once costs less than two more system calls.
//  - NO_OPEN_SUPPORT, NO_OPENDIR_SUPPORT: the Vfs reports a loss to each handle that was open at the time.
constexpr uint64_t kWanted = FUSE_ASYNC_READ | FUSE_ATOMIC_O_TRUNC | FUSE_EXPORT_SUPPORT | FUSE_BIG_WRITES |
                             FUSE_DONT_MASK | FUSE_DO_READDIRPLUS | FUSE_READDIRPLUS_AUTO | FUSE_ASYNC_DIO |
                             FUSE_PARALLEL_DIROPS | FUSE_POSIX_ACL | FUSE_MAX_PAGES | FUSE_CACHE_SYMLINKS |
                             FUSE_EXPLICIT_INVAL_DATA | FUSE_HANDLE_KILLPRIV_V2 | FUSE_SETXATTR_EXT |
                             FUSE_INIT_EXT | kDirectIoAllowMmap | kHasSyncFs;

}  // namespace

Dialect DialectOf(uint64_t flags) {
  return {.setxattr_ext = (flags & FUSE_SETXATTR_EXT) != 0,
          .reports_privilege = (flags & FUSE_HANDLE_KILLPRIV_V2) != 0,
          .allows_idmap = (flags & kAllowIdmap) != 0};
}

Result<Negotiated> Negotiate(const Init& offer, const SessionOptions& options) {
  if (offer.major < FUSE_KERNEL_VERSION || (offer.major == FUSE_KERNEL_VERSION && offer.minor < kOldestMinor))
    return Fail(Code::kUnsupportedVersion,
                fmt::format("the kernel's FUSE protocol version {}.{} is too old; CurveFS needs 7.27 "
                            "(Linux 4.18) or later",
                            offer.major, offer.minor));
  Negotiated agreed;
  fuse_init_out& reply = agreed.reply;
  reply.major = FUSE_KERNEL_VERSION;
  reply.minor = std::min<uint32_t>(offer.minor, kOwnMinor);
  // A kernel with a newer major version ignores the rest of the reply, and repeats INIT with our version.
  if (offer.major > FUSE_KERNEL_VERSION) {
    reply.minor = kOwnMinor;
    return agreed;
  }

  uint64_t wanted = kWanted;
  if (options.writeback_cache) wanted |= FUSE_WRITEBACK_CACHE;
  if (!options.mount.default_permissions) wanted &= ~uint64_t{FUSE_POSIX_ACL};  // It would imply them.
  // Let the kernel drop pages when it sees that another mount has changed the mtime or the length.
  if (options.shared) wanted = (wanted & ~uint64_t{FUSE_EXPLICIT_INVAL_DATA}) | FUSE_AUTO_INVAL_DATA;
  // Locks must be visible to other mounts.
  if (options.shared) wanted |= FUSE_POSIX_LOCKS | FUSE_FLOCK_LOCKS;
  if (options.shared) wanted |= kHasExpireOnly;
  if (options.allow_idmap) wanted |= kAllowIdmap;
  if ((wanted & kAllowIdmap & ~offer.flags) != 0)
    return Fail(Code::kUnsupportedVersion,
                "--allow-idmap needs Linux 6.12 or later; omit it, or upgrade the kernel");
  agreed.flags = offer.flags & wanted;
  agreed.dialect = DialectOf(agreed.flags);

  reply.flags = static_cast<uint32_t>(agreed.flags);
  reply.flags2 = static_cast<uint32_t>(agreed.flags >> 32);
  reply.max_readahead = offer.max_readahead;  // INIT can only lower it; see Channel::RaiseReadAhead().
  reply.max_background = kMaxBackground;
  reply.congestion_threshold = kCongestion;
  reply.max_write = std::min(options.max_write, kMaxTransfer);
  const auto page_bytes = static_cast<uint32_t>(::getpagesize());  // 64 KiB on some Arm servers.
  reply.max_pages = static_cast<uint16_t>((reply.max_write + page_bytes - 1) / page_bytes);
  reply.time_gran = 1;
  return agreed;
}

}  // namespace curvefs::fuse
