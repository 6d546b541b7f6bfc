// ContentionTracker remembers which sessions have recently used an inode, so that the leader delegates only
// what a single session uses. Not thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <algorithm>
#include <chrono>

#include "common/base/clock.h"
#include "meta/copyset/inode_ref.h"

namespace curvefs::metaserver {

class ContentionTracker {
 public:
  // An inode is contended for this long after another session has used it.
  static constexpr Duration kRecentUse = std::chrono::milliseconds(500);
  // After a recall, it is contended for kFirstBackoff. The time doubles while recalls keep coming.
  static constexpr Duration kFirstBackoff = std::chrono::seconds(1), kMaxBackoff = std::chrono::seconds(32);

  void NoteUse(InodeRef inode, uint64_t session, SteadyTime now) {
    History& history = inodes_[inode];
    if (history.last_session != session) history.used_by_other = history.used;
    history.last_session = session;
    history.used = now;
  }

  // Call when a delegation is recalled for another session.
  void NoteRecall(InodeRef inode, SteadyTime now) {
    History& history = inodes_[inode];
    const bool repeated = now < history.backoff_until + kRepeatWindow;
    history.backoff = std::clamp(repeated ? 2 * history.backoff : Duration(), kFirstBackoff, kMaxBackoff);
    history.backoff_until = now + history.backoff;
  }

  bool IsContended(InodeRef inode, uint64_t session, SteadyTime now) const {
    const auto found = inodes_.find(inode);
    if (found == inodes_.end()) return false;
    const History& history = found->second;
    const SteadyTime other = history.last_session == session ? history.used_by_other : history.used;
    return now < history.backoff_until || now < other + kRecentUse;
  }

  // Forgets what no longer matters. Call it about once a second.
  void Prune(SteadyTime now) {
    absl::erase_if(inodes_, [&](const auto& entry) {
      return now >= entry.second.used + kRecentUse && now >= entry.second.backoff_until + kRepeatWindow;
    });
  }
  void Clear() { inodes_.clear(); }

 private:
  static constexpr Duration kRepeatWindow = std::chrono::seconds(3);

  struct History {
    uint64_t last_session = 0;
    SteadyTime used = SteadyTime::min();           // By last_session.
    SteadyTime used_by_other = SteadyTime::min();  // By any other session.
    SteadyTime backoff_until = SteadyTime::min();
    Duration backoff{};
  };

  absl::flat_hash_map<InodeRef, History> inodes_;
};

}  // namespace curvefs::metaserver
