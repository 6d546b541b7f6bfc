// InvalidationLog detects that an inode was invalidated while a request was in progress. The reply to such a
// request may be stale, so the kernel must not cache it.
//
// Inodes share a fixed number of hash slots. A collision only prevents caching.
//
// Begin() may be called from any thread. The owner must serialize all other calls.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>

#include "common/base/ids.h"

namespace curvefs::fuse {

class InvalidationLog {
 public:
  // Returns the current sequence number. Call it before reading anything for a reply.
  uint64_t Begin() const { return sequence_.load(std::memory_order_acquire); }
  // Returns whether the inode may have been invalidated since Begin() returned `begun`.
  bool InvalidatedSince(uint64_t begun, InodeId inode) const {
    return all_ > begun || slots_[SlotOf(inode)] > begun;
  }

  void Add(InodeId inode) { slots_[SlotOf(inode)] = ++sequence_; }
  void AddAll() { all_ = ++sequence_; }

 private:
  static constexpr int kSlotBits = 11;
  // Fibonacci hashing (Knuth, The Art of Computer Programming, section 6.4).
  static size_t SlotOf(InodeId inode) { return inode.value * 0x9E3779B97F4A7C15U >> (64 - kSlotBits); }

  std::atomic<uint64_t> sequence_{1};
  // The sequence number of the last invalidation of all inodes, and of an inode in each slot.
  uint64_t all_ = 0;
  std::array<uint64_t, size_t{1} << kSlotBits> slots_{};
};

}  // namespace curvefs::fuse
