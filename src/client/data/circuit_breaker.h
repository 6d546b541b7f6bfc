// CircuitBreaker infers from recent uploads whether the object store is unreachable. A request to an
// unreachable store can take a minute to fail, so code that has many requests to make stops after the first
// few.
#pragma once

#include <algorithm>
#include <cstdint>

#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs::data {

// Thread-safe. Its mutex is a leaf in the lock order.
class CircuitBreaker {
 public:
  // A view of the breaker that ignores the failures before its construction.
  class Window {
   public:
    explicit Window(const CircuitBreaker& breaker) : breaker_(breaker) {
      MutexLock lock(breaker_.mu_);
      failures_before_ = breaker_.failures_;
    }
    // Returns true if the last two uploads failed. A single failure may be specific to one object.
    bool tripped() const {
      MutexLock lock(breaker_.mu_);
      return std::min(breaker_.consecutive_failures_, breaker_.failures_ - failures_before_) >= 2;
    }

   private:
    const CircuitBreaker& breaker_;
    uint64_t failures_before_;
  };

  // Records the result of an upload. A store that is full is reachable, so that counts as a success.
  void Record(const Status& put) {
    MutexLock lock(mu_);
    if (put.ok() || IsOutOfSpace(put.code())) {
      consecutive_failures_ = 0;
      return;
    }
    ++consecutive_failures_;
    ++failures_;
    error_ = put;
  }
  bool last_failed() const {
    MutexLock lock(mu_);
    return consecutive_failures_ > 0;
  }
  // Returns ok if no upload has ever failed.
  Status last_error() const {
    MutexLock lock(mu_);
    return error_;
  }

 private:
  mutable Mutex mu_;
  uint64_t failures_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t consecutive_failures_ CURVEFS_GUARDED_BY(mu_) = 0;
  Status error_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::data
