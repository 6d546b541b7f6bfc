// PackPolicy decides whether the read of a small file fetches its whole pack from a distant store. See
// docs/design/data.md.
#pragma once

#include <deque>
#include <map>
#include <utility>

#include "client/data/data_options.h"
#include "common/base/mutex.h"
#include "meta/model/records.h"
#include "store/pack_budget.h"

namespace curvefs::data {

// Thread-safe.
class PackPolicy {
 public:
  // `options` must outlive the policy.
  explicit PackPolicy(const DataOptions& options) : options_(options) {}

  // Records a read of `bytes` from a pack that is cached or being fetched.
  void RecordHit(ObjectId pack, uint64_t bytes);
  // Records a read of `bytes` of the record `r` of `inode`, and returns true if it should fetch the pack.
  // That requires recent reads of other files in the pack, and a budget.
  bool RecordMiss(InodeId inode, const meta::ChunkRecord& r, uint64_t bytes);
  bool allows_whole_packs() const { return !options_.avoids_whole_packs || !options_.avoids_whole_packs(); }

 private:
  const DataOptions& options_;
  Mutex mu_;  // A leaf in the lock order.
  store::PackBudget budget_ CURVEFS_GUARDED_BY(mu_){2 * options_.layout.block_size,
                                                    32 * options_.layout.block_size};
  // A scan needs all packs of a directory before it has read much of any.
  store::PackBudget scan_budget_ CURVEFS_GUARDED_BY(mu_){256 * options_.layout.block_size,
                                                         256 * options_.layout.block_size};
  std::deque<std::pair<ObjectId, InodeId>> recent_misses_ CURVEFS_GUARDED_BY(mu_);
  // The packs that the budget has paid for, oldest first, and how many of their bytes have not been read.
  std::deque<ObjectId> fetched_ CURVEFS_GUARDED_BY(mu_);
  std::map<ObjectId, uint64_t> unread_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::data
