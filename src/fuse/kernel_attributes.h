// KernelAttributes tracks which attributes of a shared file system the kernel has
// cached, and until when (see ADR 0019).
//
// A reply lets the kernel cache attributes for as long as the mount's read lease lasts. If the lease is
// recalled earlier, the attributes are invalidated before the change becomes visible anywhere. The kernel
// does not cache a reply that was in flight at that time.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <span>
#include <unordered_map>
#include <vector>

#include "base/clock.h"
#include "base/ids.h"
#include "base/mutex.h"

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
  uint64_t Begin() const { return sequence_.load(std::memory_order_acquire); }
  // Returns how long the kernel may cache the inode's attributes. `begun` is the request's result of Begin(),
  // and `hold` is the result of Vfs::AttrTtl().
  Duration GrantTtl(uint64_t begun, InodeId inode, Duration hold);

  // Invalidates the cached attributes of `inodes`, or of all inodes if it is empty.
  void Invalidate(std::span<const InodeId> inodes);

 private:
  static size_t SlotOf(InodeId inode) { return inode.value * 0x9E3779B97F4A7C15U >> 53; }

  const Invalidator invalidate_;
  const Clock& clock_;
  std::atomic<uint64_t> sequence_{1};  // Counts invalidations. Written under `mu_`.
  Mutex mu_;
  // The value of `sequence_` at the last invalidation of all inodes, and of an inode in each hash slot.
  uint64_t all_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::array<uint64_t, 2048> slots_ CURVEFS_GUARDED_BY(mu_){};
  std::unordered_map<InodeId, SteadyTime> attr_expiry_ CURVEFS_GUARDED_BY(mu_);
  size_t prune_at_ CURVEFS_GUARDED_BY(mu_) = 1024;  // Expired entries are removed at this size.
};

}  // namespace curvefs::fuse
