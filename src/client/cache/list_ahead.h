// ListAhead: how many entries of a directory are worth fetching at once. The kernel asks for some dozens, and
// the rest is kept for its next requests: unless the directory changes meanwhile, or no lease is given. Then
// pages shrink, and grow again when one has been listed to its end. Thread-safe.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>

#include "base/ids.h"
#include "base/mutex.h"
#include "meta/ops/names.h"

namespace curvefs::client {

class ListAhead {
 public:
  static constexpr uint32_t kFirstPage = 1'000;  // of whoever only looks whether there is anything, too
  static constexpr uint32_t kNextPage = 4'000;
  static constexpr uint64_t kMostKept = 60'000;  // of one listing: LeaseCache has no room for more

  // For a listing that finds nothing kept behind `cookie`. 0: nothing beyond what is wanted now.
  uint32_t Count(InodeId dir, uint64_t cookie, bool with_inodes) {
    if (cookie <= meta::kMaxReservedCookie) return kFirstPage;
    const MutexLock lock(mu_);
    const Page& last = pages_[dir.value % pages_.size()];
    if (!last.Precedes(dir, cookie)) return kNextPage;
    if (last.listed > kMostKept && !with_inodes) return 0;
    return cookie < last.end ? last.count / 8 : std::min(kNextPage, last.count * 2);
  }
  // `count` were asked for, and those of the cookies (after, end] have come.
  void Fetched(InodeId dir, uint64_t after, uint64_t end, uint32_t count) {
    const MutexLock lock(mu_);
    Page& last = pages_[dir.value % pages_.size()];
    last = {dir, after, end, count, count + (last.Precedes(dir, after) ? last.listed : 0)};
  }

 private:
  struct Page {
    InodeId dir;
    uint64_t after = 0, end = 0;
    uint32_t count = 0;
    uint64_t listed = 0;  // with those before it
    bool Precedes(InodeId of, uint64_t cookie) const { return of == dir && cookie > after && cookie <= end; }
  };
  Mutex mu_;                                            // a leaf
  std::array<Page, 61> pages_ CURVEFS_GUARDED_BY(mu_);  // the last of each slot
};

}  // namespace curvefs::client
