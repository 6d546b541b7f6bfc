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

namespace curvefs::vfs {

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
  // The metadata have it.
  void Stored(InodeId inode, Timestamp time) {
    MutexLock lock(mu_);
    if (auto it = times_.find(inode); it != times_.end() && it->second.last == time) Erase(inode);
  }
  // Somebody sets the times, or there is nothing any more to be stored. Returns what was noted.
  std::optional<Timestamp> Forget(InodeId inode) {
    MutexLock lock(mu_);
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
  void Erase(InodeId inode) CURVEFS_REQUIRES(mu_) {
    times_.erase(inode);
    any_ = !times_.empty();
  }

  std::atomic<bool> any_{false};
  mutable Mutex mu_;  // a leaf
  std::unordered_map<InodeId, Times> times_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
