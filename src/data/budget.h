// Budget: the memory that dirty data may take. Whoever wants more waits until some is given back.
#pragma once

#include <cstdint>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"

namespace curvefs::data {

// Thread-safe; its lock is a leaf.
class Budget {
 public:
  // Callers that pass `overdraw` may exceed `limit` by `overdraft`. Both are in bytes.
  explicit Budget(uint64_t limit, uint64_t overdraft = 0) : limit_(limit), overdraft_(overdraft) {}

  // Takes n bytes if they are left. Never blocks.
  bool TryTake(uint64_t n, bool overdraw = false);
  void GiveBack(uint64_t n);

  // Waits until n bytes could be taken (they are not taken). Returns kTimedOut at `until`, and kInterrupted
  // if the thread is cancelled. Returns the flush error if a flush fails during the wait and no memory is
  // freed before the next failure or within two seconds. BeginWait announces it (see has_waiters), Wait does
  // it and ends the announcement.
  void BeginWait();
  Status Wait(uint64_t n, bool overdraw, SteadyTime until);
  void FlushFailed(const Status& error);

  uint64_t used() const;
  uint64_t peak() const;
  uint64_t limit() const { return limit_; }
  bool pressed() const { return used() > limit_ / 2; }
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
  uint64_t peak_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint32_t waiters_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint32_t failures_ CURVEFS_GUARDED_BY(mu_) = 0;   // failed flushes since memory was last freed
  Status error_ CURVEFS_GUARDED_BY(mu_);            // of the last one
  SteadyTime failed_at_ CURVEFS_GUARDED_BY(mu_){};  // the time of that failure
  // A wait for the overdraft has failed, and no memory has been freed since.
  bool exhausted_ CURVEFS_GUARDED_BY(mu_) = false;
};

}  // namespace curvefs::data
