// Budget limits the memory that dirty data may use. A writer that would exceed the limit waits until a flush
// releases memory.
#pragma once

#include <cstdint>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs::data {

// Thread-safe. Its mutex is a leaf in the lock order.
class Budget {
 public:
  // Callers that pass `overdraw` may exceed `limit` by `overdraft`. Both are in bytes.
  explicit Budget(uint64_t limit, uint64_t overdraft = 0) : limit_(limit), overdraft_(overdraft) {}

  // Charges `n` bytes if they fit, and returns whether they did. Never blocks.
  bool TryAcquire(uint64_t n, bool overdraw = false);
  void Release(uint64_t n);

  // Wait blocks until `n` bytes would fit, but does not charge them. It returns kTimedOut at `until`, and
  // kInterrupted if the thread is cancelled. It returns the flush error if a flush fails during the wait and
  // no memory is freed before the next failure or within two seconds.
  //
  // Each Wait must follow one BeginWait, which makes has_waiters() true. That lets the caller wake the flush
  // threads in between.
  void BeginWait();
  Status Wait(uint64_t n, bool overdraw, SteadyTime until);
  // Reports a failed flush to the waiting writers.
  void FlushFailed(const Status& error);

  uint64_t used() const;
  uint64_t limit() const { return limit_; }
  bool under_pressure() const { return used() > limit_ / 2; }
  bool overdrawn() const { return used() > limit_; }
  bool has_waiters() const;

 private:
  bool Fits(uint64_t n, bool overdraw) const CURVEFS_REQUIRES(mu_);
  Status WaitLocked(uint64_t n, bool overdraw, SteadyTime until) CURVEFS_REQUIRES(mu_);

  const uint64_t limit_;
  const uint64_t overdraft_;
  mutable Mutex mu_;
  CondVar freed_;
  uint64_t used_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint32_t waiters_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint32_t failures_ CURVEFS_GUARDED_BY(mu_) = 0;   // Failed flushes since memory was last freed.
  Status error_ CURVEFS_GUARDED_BY(mu_);            // The error of the last failed flush.
  SteadyTime failed_at_ CURVEFS_GUARDED_BY(mu_){};  // The time of that failure.
  // A wait for the overdraft has failed, and no memory has been freed since.
  bool exhausted_ CURVEFS_GUARDED_BY(mu_) = false;
};

}  // namespace curvefs::data
