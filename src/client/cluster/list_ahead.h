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

  // For a listing that finds nothing kept behind `cookie`.
  uint32_t Count(InodeId dir, uint64_t cookie) {
    if (cookie <= meta::kMaxReservedCookie) return kFirstPage;
    const MutexLock lock(mu_);
    const Page& last = pages_[dir.value % pages_.size()];
    if (last.dir != dir || cookie <= last.after || cookie > last.end) return kNextPage;
    return cookie < last.end ? last.count / 4 : std::min(kNextPage, last.count * 4);
  }
  // `count` were asked for, and those of the cookies (after, end] have come.
  void Fetched(InodeId dir, uint64_t after, uint64_t end, uint32_t count) {
    const MutexLock lock(mu_);
    pages_[dir.value % pages_.size()] = {dir, after, end, count};
  }

 private:
  struct Page {
    InodeId dir;
    uint64_t after = 0, end = 0;
    uint32_t count = 0;
  };
  Mutex mu_;                                            // a leaf
  std::array<Page, 61> pages_ CURVEFS_GUARDED_BY(mu_);  // the last of each slot
};

}  // namespace curvefs::client
