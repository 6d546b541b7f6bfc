// ListAhead chooses how many directory entries to prefetch. The kernel requests a few dozen at a time, and
// the LeaseCache serves its next requests from the prefetched page. If pages are invalidated before they are
// used up, or no lease is granted, the page size shrinks. It grows again after a page has been read to its
// end. Thread-safe.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>

#include "common/base/ids.h"
#include "common/base/mutex.h"
#include "meta/model/ops/names.h"

namespace curvefs::client {

class ListAhead {
 public:
  // The first page is small, because some callers only check whether the directory is empty.
  static constexpr uint32_t kFirstPage = 1'000;
  static constexpr uint32_t kNextPage = 4'000;
  static constexpr uint64_t kMaxCached = 60'000;  // Entries per listing. The LeaseCache could not hold more.

  // Returns the page size for a cache miss at `cookie`. Zero means that nothing should be prefetched.
  uint32_t Count(InodeId dir, uint64_t cookie, bool with_inodes) {
    if (cookie <= meta::kMaxReservedCookie) return kFirstPage;
    const MutexLock lock(mu_);
    const Page& last = pages_[dir.value % pages_.size()];
    if (!last.Precedes(dir, cookie)) return kNextPage;
    if (last.listed > kMaxCached && !with_inodes) return 0;
    return cookie < last.end ? last.count / 8 : std::min(kNextPage, last.count * 2);
  }
  // Records that a request for `count` entries returned the cookies in (after, end].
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
    uint64_t listed = 0;  // Entries requested so far in this listing.
    bool Precedes(InodeId of, uint64_t cookie) const { return of == dir && cookie > after && cookie <= end; }
  };
  Mutex mu_;
  std::array<Page, 61> pages_ CURVEFS_GUARDED_BY(mu_);  // The last page, by hash of the directory.
};

}  // namespace curvefs::client
