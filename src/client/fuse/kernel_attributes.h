// KernelAttributes tracks which attributes of a shared file system the kernel has
// cached, and until when (see docs/design/coherence.md).
//
// A reply lets the kernel cache attributes for as long as the mount's read lease lasts. If the lease is
// recalled earlier, the attributes are invalidated before the change becomes visible anywhere. The kernel
// does not cache a reply that was in flight at that time.
#pragma once

#include <cstdint>
#include <functional>
#include <span>
#include <unordered_map>
#include <vector>

#include "client/fuse/invalidation_log.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"

namespace curvefs::fuse {

// The kernel starts a timeout only when the requesting process resumes, which can be late on a busy machine.
// It also rounds up twice to jiffies, which are up to 10 ms long.
inline constexpr Duration kKernelTtlMargin = std::chrono::milliseconds(150);

// Returns the timeout that the kernel may get for something that stays valid for `hold`. It may be zero.
inline Duration KernelTtl(Duration hold) {
  constexpr Duration kMaxHold = std::chrono::milliseconds(500);
  return std::max(std::min(hold, kMaxHold) - kKernelTtlMargin, Duration());
}

// Thread-safe.
class KernelAttributes {
 public:
  // Invalidates the attributes in the kernel. Returns false if the kernel does not have the inode. Must not
  // block.
  using Invalidator = std::function<bool(InodeId)>;

  explicit KernelAttributes(Invalidator invalidate, const Clock& clock = Clock::System())
      : invalidate_(std::move(invalidate)), clock_(clock) {}

  // Call at the start of a request, before reading anything for its reply.
  uint64_t Begin() const { return invalidations_.Begin(); }
  // Returns how long the kernel may cache the inode's attributes. `begun` is the request's result of Begin(),
  // and `hold` is the result of KernelCache::AttrTtl().
  Duration GrantTtl(uint64_t begun, InodeId inode, Duration hold);

  // Invalidates the cached attributes of `inodes`, or of all inodes if it is empty.
  void Invalidate(std::span<const InodeId> inodes);

 private:
  const Invalidator invalidate_;
  const Clock& clock_;
  Mutex mu_;
  InvalidationLog invalidations_;  // Guarded by `mu_`, except for Begin().
  std::unordered_map<InodeId, SteadyTime> attr_expiry_ CURVEFS_GUARDED_BY(mu_);
  size_t prune_at_ CURVEFS_GUARDED_BY(mu_) = 1024;  // Expired entries are removed at this size.
};

}  // namespace curvefs::fuse
