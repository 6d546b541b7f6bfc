// WrittenTimes: when files were written whose content the metadata do not have yet. The time goes with the
// content, in one change; until then this mount shows it itself. For metadata that are far away: elsewhere a
// write sets the times at once. Thread-safe.
#pragma once

#include <atomic>
#include <limits>
#include <optional>
#include <unordered_map>

#include "base/clock.h"
#include "base/ids.h"
#include "base/mutex.h"

namespace curvefs::client {

class WrittenTimes {
 public:
  // A time for one write of that file alone: it is `now`, or a little later if the last write has that.
  Timestamp Next(InodeId inode, Timestamp now) const {
    MutexLock lock(mu_);
    const auto it = times_.find(inode);
    const int64_t last = it == times_.end() ? now.ns - 1 : it->second.last.ns;
    return {last >= now.ns && last - now.ns <= kMostAhead ? last + 1 : now.ns};
  }
  // Before what is written is taken, so that whoever stores it knows. Returns what was noted before.
  std::optional<Timestamp> Note(InodeId inode, Timestamp now) {
    MutexLock lock(mu_);
    std::optional<Timestamp> before;
    auto [it, added] = times_.try_emplace(inode, Times{.last = now});
    if (!added) before = std::exchange(it->second.last, now);
    any_ = true;
    return before;
  }
  // What was written then can be read now. Before that nobody may see the time: the kernel would take it for
  // that of what it has just read, which is older. False: something older was stored with that time
  // meanwhile, so this gets a later one.
  bool Taken(InodeId inode, Timestamp time) {
    MutexLock lock(mu_);
    const Timestamp later{time.ns + 1};
    auto [it, gone] = times_.try_emplace(inode, Times{.last = later, .shown = later});
    if (!gone) it->second.shown = std::max(it->second.shown, time);
    any_ = true;
    return !gone;
  }
  // It was not written after all: as before.
  void Restore(InodeId inode, std::optional<Timestamp> before) {
    MutexLock lock(mu_);
    if (before) {
      times_[inode].last = *before;
    } else {
      Erase(inode);
    }
  }
  std::optional<Timestamp> Get(InodeId inode) const {
    if (!any_) return std::nullopt;
    MutexLock lock(mu_);
    auto it = times_.find(inode);
    return it == times_.end() ? std::nullopt : std::optional(it->second.last);
  }
  // For readers: that of what they can read.
  std::optional<Timestamp> Shown(InodeId inode) const {
    if (!any_) return std::nullopt;
    MutexLock lock(mu_);
    auto it = times_.find(inode);
    if (it == times_.end() || it->second.shown == kNone) return std::nullopt;
    return it->second.shown;
  }
  // What goes with content that ends at `end`. The rest of a write whose time has gone with an earlier part
  // takes it along once more, unless the length changes: kernels of others must see that something has.
  std::optional<Timestamp> ToStore(InodeId inode, uint64_t end) const {
    MutexLock lock(mu_);
    if (auto it = times_.find(inode); it != times_.end()) return it->second.last;
    const auto part = parts_.find(inode);
    return part == parts_.end() || end > part->second.length ? std::nullopt
                                                             : std::optional(part->second.time);
  }
  // The metadata have it, and that length.
  void Stored(InodeId inode, Timestamp time, uint64_t length) {
    MutexLock lock(mu_);
    auto it = times_.find(inode);
    if (it == times_.end() || it->second.last != time) return;
    Erase(inode);
    parts_[inode] = {time, length};
  }
  void AllStored(InodeId inode) {
    MutexLock lock(mu_);
    parts_.erase(inode);
  }
  // Somebody sets the times, or there is nothing any more to be stored. Returns what was noted.
  std::optional<Timestamp> Forget(InodeId inode) {
    MutexLock lock(mu_);
    parts_.erase(inode);
    auto it = times_.find(inode);
    if (it == times_.end()) return std::nullopt;
    const Timestamp was = it->second.last;
    Erase(inode);
    return was;
  }

 private:
  static constexpr int64_t kMostAhead = 20'000'000;  // ns; a clock that was set back is followed
  static constexpr Timestamp kNone{std::numeric_limits<int64_t>::min()};
  struct Times {
    Timestamp last{}, shown = kNone;
  };
  struct Part {
    Timestamp time;
    uint64_t length;
  };
  void Erase(InodeId inode) CURVEFS_REQUIRES(mu_) {
    times_.erase(inode);
    any_ = !times_.empty();
  }

  std::atomic<bool> any_{false};
  mutable Mutex mu_;  // a leaf
  std::unordered_map<InodeId, Times> times_ CURVEFS_GUARDED_BY(mu_);
  std::unordered_map<InodeId, Part> parts_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
