// Outage: what the last Puts say of the object store. A request to one that is away takes as long as it is
// tried, a minute perhaps: so whoever has many to make stops after the first few.
#pragma once

#include <algorithm>
#include <cstdint>

#include "base/mutex.h"
#include "base/status.h"

namespace curvefs::data {

// Thread-safe; its lock is a leaf.
class CircuitBreaker {
 public:
  // Looks only at what has happened since it was made.
  class Watch {
   public:
    explicit Watch(const CircuitBreaker& outage) : outage_(outage) {
      MutexLock lock(outage_.mu_);
      before_ = outage_.failures_;
    }
    bool away() const {
      MutexLock lock(outage_.mu_);
      return std::min(outage_.in_a_row_, outage_.failures_ - before_) >= 2;  // one may be the object's fault
    }

   private:
    const CircuitBreaker& outage_;
    uint64_t before_;
  };

  void Note(const Status& put) {
    MutexLock lock(mu_);
    if (put.ok() || IsOutOfSpace(put.code())) {
      in_a_row_ = 0;
      return;
    }
    ++in_a_row_;
    ++failures_;
    error_ = put;
  }
  bool last_failed() const {
    MutexLock lock(mu_);
    return in_a_row_ > 0;
  }
  Status last_error() const {  // ok if none has ever failed
    MutexLock lock(mu_);
    return error_;
  }

 private:
  mutable Mutex mu_;
  uint64_t failures_ CURVEFS_GUARDED_BY(mu_) = 0, in_a_row_ CURVEFS_GUARDED_BY(mu_) = 0;
  Status error_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::data
