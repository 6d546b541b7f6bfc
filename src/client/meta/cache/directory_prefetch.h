// DirectoryPrefetch detects that a program is working through the files of a directory, so that their
// attributes and extents can be fetched with one request instead of two for each file. Thread-safe.
#pragma once

#include <array>
#include <atomic>
#include <chrono>
#include <optional>
#include <utility>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"

namespace curvefs::client {

class DirectoryPrefetch {
 public:
  static constexpr uint32_t kPageEntries = 1'000;
  // A large directory gets another page after this many misses, so that a few accesses stay cheap.
  static constexpr uint32_t kMissesPerPage = 8;
  static constexpr uint32_t kMaxPages = 60;
  // A directory's history is forgotten after this time.
  static constexpr Duration kMemory = std::chrono::seconds(5);
  // Pages are paid from a credit of entries, which accesses refill. Random accesses to more files than the
  // cache holds would otherwise fetch a page for every few of them.
  static constexpr int64_t kMaxCredit = 100'000, kCreditPerAccess = 2;

  // Records lookups, listed entries or uses of extents, whether or not they were cached.
  void NoteAccess(size_t count = 1) {
    if (credit_.load(std::memory_order_relaxed) < kMaxCredit)
      credit_ += kCreditPerAccess * static_cast<int64_t>(count);
  }
  bool HasCredit() const { return credit_ > 0; }
  void NoteFetched(size_t entries) { credit_ -= static_cast<int64_t>(entries); }

  // Records that the mount needed the extents of a file.
  void NoteDataRead(SteadyTime now) {
    NoteAccess();
    reading_until_.store(now + std::chrono::seconds(1), std::memory_order_relaxed);
  }
  // Returns whether extents are worth fetching together with attributes.
  bool WantsExtents(SteadyTime now) const { return now < reading_until_.load(std::memory_order_relaxed); }

  // Records that an existing file of `dir` was not in the cache.
  void NoteMiss(InodeId dir, SteadyTime now) {
    const MutexLock lock(mu_);
    Progress& progress = SlotOf(dir);
    const bool extents = WantsExtents(now);
    if (progress.dir != dir || now - progress.since > kMemory || (extents && !progress.extents))
      progress = {.dir = dir, .since = now, .extents = extents};
    ++progress.misses;
  }

  // Call before a request about a file of `dir`. If it returns a cookie, the caller must fetch the page after
  // that cookie and call EndPage.
  std::optional<uint64_t> BeginPage(InodeId dir, SteadyTime now) {
    const MutexLock lock(mu_);
    Progress& progress = SlotOf(dir);
    if (progress.dir != dir || now - progress.since > kMemory || !progress.next || !HasCredit() ||
        progress.misses < (progress.pages == 0 ? 1 : kMissesPerPage))
      return std::nullopt;
    return std::exchange(progress.next, std::nullopt);
  }
  // `next` is the cookie for the next page, or nullopt if there is none.
  void EndPage(InodeId dir, std::optional<uint64_t> next, SteadyTime now) {
    const MutexLock lock(mu_);
    Progress& progress = SlotOf(dir);
    if (progress.dir != dir) return;
    progress.since = now;
    progress.misses = 0;
    if (++progress.pages < kMaxPages) progress.next = next;
  }

 private:
  struct Progress {
    InodeId dir;
    SteadyTime since{};
    bool extents = false;
    uint32_t misses = 0, pages = 0;
    std::optional<uint64_t> next = 0;
  };

  Progress& SlotOf(InodeId dir) CURVEFS_REQUIRES(mu_) { return slots_[dir.value % slots_.size()]; }

  std::atomic<SteadyTime> reading_until_{};
  std::atomic<int64_t> credit_{kMaxCredit};
  Mutex mu_;
  std::array<Progress, 251> slots_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
