// DelegationPolicy decides when a mount asks for a delegation.
//
// A delegation costs one commit to acquire, and it makes other mounts depend on this one. A mount therefore
// asks only when it expects more mutations. Not thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <chrono>

#include "common/base/clock.h"
#include "common/base/ids.h"

namespace curvefs::client {

class DelegationPolicy {
 public:
  // The number of mutations of one directory or file, within kWindow, at which the mount asks.
  static constexpr uint32_t kThreshold = 4;
  // Every path leads through the root, so a holder that dies there delays all mounts.
  static constexpr uint32_t kRootThreshold = 16;
  // A mount with this many mutations per kWindow is probably working through a tree. It asks at once.
  static constexpr uint32_t kBusyMount = 32;
  static constexpr Duration kWindow = std::chrono::seconds(1);

  // Call for every mutation, delegated or not.
  void NoteMutation(SteadyTime now) {
    if (now - mount_.since >= kWindow) {
      was_busy_ = mount_.count >= kBusyMount && now - mount_.since < 2 * kWindow;
      mount_ = {.since = now};
    }
    ++mount_.count;
  }

  // Records that a mutation needs `inode`, and returns whether to ask for its delegation.
  bool ShouldAcquire(InodeId inode, SteadyTime now) {
    History& history = HistoryOf(inode, now);
    if (now - history.since >= kWindow) history = {.since = now, .not_before = history.not_before};
    const bool busy = was_busy_ || mount_.count >= kBusyMount;
    const uint32_t threshold = inode == kRootInode ? kRootThreshold : busy ? 1 : kThreshold;
    return ++history.count >= threshold && now >= history.not_before;
  }

  // Only a mount that is removing a tree asks for directories before it needs them. Other directories may
  // have users of their own, who would then depend on this mount.
  void NoteDirectoryRemoval(SteadyTime now) { removing_until_ = now + kWindow; }
  bool ShouldAcquireAhead(SteadyTime now) const { return now < removing_until_; }

  // Stops asking for `inode` during `pause`.
  void BackOff(InodeId inode, SteadyTime now, Duration pause) {
    HistoryOf(inode, now).not_before = now + pause;
  }

 private:
  struct History {
    SteadyTime since{};
    uint32_t count = 0;
    SteadyTime not_before{};
  };

  History& HistoryOf(InodeId inode, SteadyTime now) {
    if (inodes_.size() >= prune_at_) {
      absl::erase_if(inodes_, [&](const auto& entry) {
        return now - entry.second.since >= kWindow && now >= entry.second.not_before;
      });
      prune_at_ = 2 * inodes_.size() + 1024;
    }
    return inodes_[inode];
  }

  History mount_;
  SteadyTime removing_until_{};
  bool was_busy_ = false;  // In the previous window.
  absl::flat_hash_map<InodeId, History> inodes_;
  size_t prune_at_ = 1024;
};

}  // namespace curvefs::client
