// ContentionTracker remembers which sessions have recently used an inode, so that the leader delegates only
// what a single session uses. Not thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <algorithm>
#include <chrono>
#include <utility>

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
    active_at_[session] = now;
  }

  // Records a synchronous change of a directory's entries. Returns whether sessions keep taking turns at
  // that.
  bool NoteWriter(InodeRef dir, uint64_t session, SteadyTime now) {
    History& history = inodes_[dir];
    if (now >= history.turn_began + kRecentUse) history.turns = 0;
    if (std::exchange(history.writer, session) != session) {
      ++history.turns;
      history.turn_began = now;
    }
    return history.turns >= kTurnsWhenShared;
  }

  // Call when `holder` has returned its delegation. While it stays idle, another session may take over at
  // once.
  void NoteReturn(InodeRef inode, uint64_t holder, SteadyTime now) {
    const auto found = inodes_.find(inode);
    if (found == inodes_.end()) return;
    found->second.former_holder = holder;
    found->second.returned = now;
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
    if (history.former_holder != session && other < history.returned && history.backoff <= kFirstBackoff) {
      const auto active = active_at_.find(history.former_holder);
      if (active == active_at_.end() || active->second < history.returned) return false;
    }
    return now < history.backoff_until || now < other + kRecentUse;
  }

  // Forgets what no longer matters. Call it about once a second.
  void Prune(SteadyTime now) {
    absl::erase_if(active_at_, [&](const auto& entry) { return now >= entry.second + kFirstBackoff; });
    absl::erase_if(inodes_, [&](const auto& entry) {
      return now >= entry.second.used + kRecentUse && now >= entry.second.backoff_until + kRepeatWindow;
    });
  }
  void Clear() { inodes_.clear(); }

 private:
  static constexpr Duration kRepeatWindow = std::chrono::seconds(3);
  static constexpr uint64_t kTurnsWhenShared = 4;

  struct History {
    uint64_t last_session = 0;
    SteadyTime used = SteadyTime::min();           // By last_session.
    SteadyTime used_by_other = SteadyTime::min();  // By any other session.
    SteadyTime backoff_until = SteadyTime::min();
    Duration backoff{};
    uint64_t former_holder = 0;
    SteadyTime returned = SteadyTime::min();
    uint64_t writer = 0, turns = 0;
    SteadyTime turn_began = SteadyTime::min();
  };

  absl::flat_hash_map<InodeRef, History> inodes_;
  absl::flat_hash_map<uint64_t, SteadyTime> active_at_;  // The last use of any inode, by session.
};

}  // namespace curvefs::metaserver
