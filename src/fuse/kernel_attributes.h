// KernelAttributes tracks which attributes and directory dentries of a shared file system the kernel has
// cached, and until when (see ADRs 0019 and 0023).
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

// Thread-safe.
class KernelAttributes {
 public:
  // The longest time that the kernel caches a directory's dentry. Moving the directory has to wait this long,
  // while refreshing a hot dentry at this rate costs almost nothing.
  static constexpr Duration kDirectoryLease = std::chrono::milliseconds(100);

  // Invalidates the attributes in the kernel. Returns false if the kernel does not have the inode. Must not
  // block.
  using Invalidator = std::function<bool(InodeId)>;

  explicit KernelAttributes(Invalidator invalidate, const Clock& clock = Clock::System())
      : invalidate_(std::move(invalidate)), clock_(clock) {}

  // Call at the start of a request, before reading anything for its reply.
  uint64_t Begin() const { return sequence_.load(std::memory_order_acquire); }
  // Returns how long the kernel may cache the inode's attributes. `begun` is the request's result of Begin(),
  // and `hold` is the result of Vfs::AttrTtl(). With `with_dentry`, the kernel also caches the directory's
  // dentry, for the same time but at most kDirectoryLease.
  Duration GrantTtl(uint64_t begun, InodeId inode, Duration hold, bool with_dentry = false);

  // Records a lookup inside `dir`. Only such directories get a cached dentry. Others, such as a directory
  // used as a lock, must be removable without delay.
  void NoteTraversal(InodeId dir) { traversed_[SlotOf(dir)].store(dir.value, std::memory_order_relaxed); }
  bool WasTraversed(InodeId dir) const {
    return traversed_[SlotOf(dir)].load(std::memory_order_relaxed) == dir.value;
  }

  // Invalidates the cached attributes of `inodes`, or of all inodes if it is empty.
  void Invalidate(std::span<const InodeId> inodes);
  // Returns how long the kernel may still use a cached dentry of one of `dirs`, or of any directory if it is
  // empty. Dentries cannot be invalidated safely, so the mutation must wait. Call after Invalidate().
  Duration RemainingDentryTtl(std::span<const InodeId> dirs);

 private:
  static size_t SlotOf(InodeId inode) { return inode.value * 0x9E3779B97F4A7C15U >> 53; }

  const Invalidator invalidate_;
  const Clock& clock_;
  std::atomic<uint64_t> sequence_{1};                    // Counts invalidations. Written under `mu_`.
  std::array<std::atomic<uint64_t>, 2048> traversed_{};  // The last traversed directory of each hash slot.
  Mutex mu_;
  // The value of `sequence_` at the last invalidation of all inodes, and of an inode in each hash slot.
  uint64_t all_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::array<uint64_t, 2048> slots_ CURVEFS_GUARDED_BY(mu_){};
  std::unordered_map<InodeId, SteadyTime> attr_expiry_ CURVEFS_GUARDED_BY(mu_);
  std::unordered_map<InodeId, SteadyTime> dentry_expiry_ CURVEFS_GUARDED_BY(mu_);
  size_t prune_at_ CURVEFS_GUARDED_BY(mu_) = 1024;  // Expired entries are removed at this combined size.
};

}  // namespace curvefs::fuse
