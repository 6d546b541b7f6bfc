// Limits the average rate at which several threads rewrite and delete data.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>

#include "common/base/clock.h"
#include "common/base/mutex.h"

namespace curvefs {

// Thread-safe.
class RateLimiter {
 public:
  // A rate of 0 means no limit.
  explicit RateLimiter(uint64_t bytes_per_second) : bytes_per_second_(bytes_per_second) {}

  // Records work of `bytes` that was done at `now`, and returns when the next work may start. Idle time
  // earns at most one second of credit.
  SteadyTime Charge(uint64_t bytes, SteadyTime now) {
    if (bytes_per_second_ == 0) return now;
    const std::chrono::duration<double> cost(static_cast<double>(bytes) /
                                             static_cast<double>(bytes_per_second_));
    const MutexLock lock(mu_);
    paid_until_ =
        std::max(paid_until_, now - std::chrono::seconds(1)) + std::chrono::duration_cast<Duration>(cost);
    return paid_until_;
  }

 private:
  const uint64_t bytes_per_second_;
  Mutex mu_;  // A leaf lock.
  SteadyTime paid_until_ CURVEFS_GUARDED_BY(mu_){};
};

}  // namespace curvefs
