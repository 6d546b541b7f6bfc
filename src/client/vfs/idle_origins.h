// IdleOrigins creates the PageOrigins of a mount, and retains those of some closed files. The kernel can keep
// the pages of such a file when it is opened for mapping again, because their origins are known. Thread-safe.
#pragma once

#include <atomic>
#include <list>
#include <memory>
#include <unordered_map>
#include <utility>

#include "client/data/page_origins.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"

namespace curvefs::vfs {

class IdleOrigins {
 public:
  using Ptr = std::shared_ptr<data::PageOrigins>;

  // This object must outlive the result.
  Ptr Make(uint64_t version) { return std::make_shared<data::PageOrigins>(version, used_bytes_); }

  // Removes and returns the origins of a file, or null.
  Ptr Take(InodeId file) {
    const MutexLock lock(mu_);
    const auto found = index_.extract(file);
    if (!found) return nullptr;
    Ptr origins = std::move(found.mapped()->second);
    files_.erase(found.mapped());
    return origins;
  }

  void Put(InodeId file, Ptr origins) {
    constexpr size_t kMaxFiles = 1024;
    const MutexLock lock(mu_);
    // Most of the memory must remain for open files.
    for (; files_.size() >= kMaxFiles || (!files_.empty() && used_bytes_ > data::PageOrigins::kMaxBytes / 6);
         files_.pop_front())
      index_.erase(files_.front().first);
    if (const auto old = index_.extract(file)) files_.erase(old.mapped());
    index_[file] = files_.emplace(files_.end(), file, std::move(origins));
  }

 private:
  using Files = std::list<std::pair<InodeId, Ptr>>;

  std::atomic<uint64_t> used_bytes_ = 0;
  Mutex mu_;                             // No other mutex is acquired while this one is held.
  Files files_ CURVEFS_GUARDED_BY(mu_);  // In the order in which they were closed.
  std::unordered_map<InodeId, Files::iterator> index_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
