// SpaceLimits enforces the capacity and inode limits of a file system with several partitions.
//
// No single copyset knows the total usage, so each mount checks the limits itself, against a total that is up
// to a second old plus its own additions since. Concurrent mounts can therefore overshoot a limit. With one
// partition the copyset enforces the limits exactly, and Charge() does nothing. Thread-safe.
#pragma once

#include <atomic>
#include <cstdint>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "client/meta_client.h"
#include "client/partition_router.h"
#include "meta/records.h"

namespace curvefs::client {

class SpaceLimits {
 public:
  // `router` must outlive this object.
  explicit SpaceLimits(PartitionRouter& router) : router_(router) {}

  // A zero field means no limit.
  void Set(const meta::Quota& limits) {
    limit_bytes_ = limits.bytes;
    limit_inodes_ = limits.inodes;
  }
  meta::Quota Get() const { return {limit_bytes_, limit_inodes_}; }

  // Adds to the estimated usage. Returns kNoSpace instead if that would exceed a limit.
  Status Charge(uint64_t inodes, uint64_t bytes);
  // Fetches the current usage of all partitions and returns the sum.
  Result<MetaUsage> FetchUsage();

 private:
  // Refreshes the estimate if it is older than `max_age`, unless another thread is already doing so.
  Status RefreshEstimate(Duration max_age);

  PartitionRouter& router_;
  std::atomic<uint64_t> limit_bytes_{0}, limit_inodes_{0};
  Mutex mu_;  // No other mutex is acquired while this one is held.
  MetaUsage estimate_ CURVEFS_GUARDED_BY(mu_);
  SteadyTime refreshed_at_ CURVEFS_GUARDED_BY(mu_){};
  bool refreshing_ CURVEFS_GUARDED_BY(mu_) = false;
};

}  // namespace curvefs::client
