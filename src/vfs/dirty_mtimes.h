// DirtyMtimes holds the modification times of writes whose data is not committed yet. Each time is committed
// in the same mutation as the data, and this mount reports it until then. Only a shared file system uses it;
// otherwise a write sets the times directly. Thread-safe.
#pragma once

#include <atomic>
#include <limits>
#include <optional>
#include <unordered_map>
#include <utility>

#include "base/clock.h"
#include "base/ids.h"
#include "base/mutex.h"

namespace curvefs::vfs {

class DirtyMtimes {
 public:
  // Returns a distinct mtime for the next write: `now`, or just after the last write's if the clock has not
  // passed it.
  Timestamp Next(InodeId inode, Timestamp now) const {
    MutexLock lock(mu_);
    const auto it = times_.find(inode);
    const int64_t last = it == times_.end() ? now.ns - 1 : it->second.last.ns;
    return {last >= now.ns && last - now.ns <= kMaxAheadNs ? last + 1 : now.ns};
  }
  // Call before the write enters the cache, so that any flush of it finds the time. Returns the previous
  // time.
  std::optional<Timestamp> Record(InodeId inode, Timestamp now) {
    MutexLock lock(mu_);
    std::optional<Timestamp> before;
    auto [it, added] = times_.try_emplace(inode, Times{.last = now});
    if (!added) before = std::exchange(it->second.last, now);
    any_ = true;
    return before;
  }
  // Makes `time` visible once the write is readable. Any earlier, the kernel would associate it with older
  // data. Returns false if a concurrent flush has already committed `time`, possibly without this write, in
  // which case a later time is recorded.
  bool Publish(InodeId inode, Timestamp time) {
    MutexLock lock(mu_);
    const Timestamp later{time.ns + 1};
    auto [it, gone] = times_.try_emplace(inode, Times{.last = later, .shown = later});
    if (!gone) it->second.shown = std::max(it->second.shown, time);
    any_ = true;
    return !gone;
  }
  // Undoes Record() after a failed write. `before` is what Record() returned.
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
  // Returns the time of the newest write that readers can see.
  std::optional<Timestamp> GetPublished(InodeId inode) const {
    if (!any_) return std::nullopt;
    MutexLock lock(mu_);
    auto it = times_.find(inode);
    if (it == times_.end() || it->second.shown == kNone) return std::nullopt;
    return it->second.shown;
  }
  // Drops the entry after `time` was committed, unless a later write has replaced it.
  void MarkCommitted(InodeId inode, Timestamp time) {
    MutexLock lock(mu_);
    if (auto it = times_.find(inode); it != times_.end() && it->second.last == time) Erase(inode);
  }
  // Drops and returns the entry, after the mtime was set explicitly or the dirty data was discarded.
  std::optional<Timestamp> Forget(InodeId inode) {
    MutexLock lock(mu_);
    auto it = times_.find(inode);
    if (it == times_.end()) return std::nullopt;
    const Timestamp was = it->second.last;
    Erase(inode);
    return was;
  }

 private:
  // In nanoseconds. A larger difference means that the clock was set back.
  static constexpr int64_t kMaxAheadNs = 20'000'000;
  static constexpr Timestamp kNone{std::numeric_limits<int64_t>::min()};
  struct Times {
    Timestamp last{}, shown = kNone;
  };
  void Erase(InodeId inode) CURVEFS_REQUIRES(mu_) {
    times_.erase(inode);
    any_ = !times_.empty();
  }

  std::atomic<bool> any_{false};
  mutable Mutex mu_;  // No other mutex is acquired while this one is held.
  std::unordered_map<InodeId, Times> times_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
