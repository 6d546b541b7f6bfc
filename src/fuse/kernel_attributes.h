// KernelAttributes: on which attributes of a shared file system the kernel relies, and for how long, and on
// where directories are (docs/adr/0019-attributes-in-the-kernel.md).
//
// A reply says how long its attributes hold: as long as the mount's lease on them. When somebody changes them
// before that, the kernel is told to forget them before the change can be known anywhere; a reply that is on
// its way then does not count, to the kernel neither.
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
  // Who moves a directory waits for it; what is looked up again and again costs little more than without end.
  static constexpr Duration kDirectoryLease = std::chrono::milliseconds(100);

  // Tells the kernel. False: it does not have the inode. Does not block.
  using Forget = std::function<bool(InodeId)>;

  explicit KernelAttributes(Forget forget, const Clock& clock = Clock::System())
      : forget_(std::move(forget)), clock_(clock) {}

  // Of a request, before anything that its reply says is looked up.
  uint64_t Begin() const { return sequence_.load(std::memory_order_acquire); }
  // For how long the kernel may rely on the inode's attributes by the reply to that request; `hold` is as of
  // Vfs::AttrTtl, asked after the attributes themselves.
  // `place`: it is a directory, and also stays where the reply says, for so long but kDirectoryLease at most.
  Duration Give(uint64_t begun, InodeId inode, Duration hold, bool place = false);

  // A name is looked up in it. Only then is its place worth that others wait: not that of one that is a lock.
  void WalkThrough(InodeId dir) { walked_[SlotOf(dir)].store(dir.value, std::memory_order_relaxed); }
  bool IsWalkedThrough(InodeId dir) const {
    return walked_[SlotOf(dir)].load(std::memory_order_relaxed) == dir.value;
  }

  // These are changing; none: all.
  void Changed(std::span<const InodeId> inodes);
  // For how long the kernel may yet find one of those directories where it was; it cannot be told. None: any.
  // Asked after Changed.
  Duration PlacesRelied(std::span<const InodeId> dirs);

 private:
  static size_t SlotOf(InodeId inode) { return inode.value * 0x9E3779B97F4A7C15U >> 53; }

  const Forget forget_;
  const Clock& clock_;
  std::atomic<uint64_t> sequence_{1};                 // of changes; written under mu_
  std::array<std::atomic<uint64_t>, 2048> walked_{};  // the last of each slot
  Mutex mu_;
  uint64_t all_ CURVEFS_GUARDED_BY(mu_) = 0;                    // when all changed last
  std::array<uint64_t, 2048> slots_ CURVEFS_GUARDED_BY(mu_){};  // when one of these did
  std::unordered_map<InodeId, SteadyTime> given_ CURVEFS_GUARDED_BY(mu_);
  std::unordered_map<InodeId, SteadyTime> places_ CURVEFS_GUARDED_BY(mu_);
  size_t tidy_at_ CURVEFS_GUARDED_BY(mu_) = 1024;  // so many in both
};

}  // namespace curvefs::fuse
