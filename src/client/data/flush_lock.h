// FlushLock gives one thread the right to change the committed data of a file. It is not a Mutex because it
// is held during I/O, and because one thread may hold it for a thousand files at once, which is more than
// ThreadSanitizer's deadlock detector supports.
#pragma once

#include <list>
#include <utility>

#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs::data {

// Waiters get the lock in order of arrival, so a flusher that retries cannot starve them. A thread that holds
// many of these locks uses std::unique_lock. Clang's analysis cannot follow that, so such code calls
// AssertHeld.
class CURVEFS_CAPABILITY("mutex") FlushLock {
 public:
  void lock() CURVEFS_ACQUIRE() {
    const CancellationScope uninterruptible(nullptr);
    CURVEFS_CHECK(Acquire());
  }
  // Returns false, without the lock, if the calling thread is cancelled while it waits.
  [[nodiscard]] bool LockUnlessCancelled() CURVEFS_TRY_ACQUIRE(true) { return Acquire(); }
  bool try_lock() CURVEFS_TRY_ACQUIRE(true) { return TryAcquire(); }
  void unlock() CURVEFS_RELEASE() {
    MutexLock guard(mu_);
    taken_ = !waiters_.empty();
    if (!taken_) return;
    waiters_.front()->granted = true;
    waiters_.front()->wake.NotifyOne();
    waiters_.pop_front();
  }
  void AssertHeld() const CURVEFS_ASSERT_CAPABILITY(this) {
    MutexLock guard(mu_);
    CURVEFS_CHECK(taken_);
  }

 private:
  struct Waiter {
    CondVar wake;
    bool granted = false;
  };

  bool TryAcquire() {
    MutexLock guard(mu_);
    return !std::exchange(taken_, true);
  }
  bool Acquire() {
    if (TryAcquire()) return true;
    AboutToBlock();  // The holder may be waiting for the object store.
    Waiter me;
    MutexLock guard(mu_);
    if (!std::exchange(taken_, true)) return true;
    waiters_.push_back(&me);
    while (!me.granted && WaitUnlessCancelled(me.wake, mu_)) {
    }
    if (!me.granted) waiters_.remove(&me);
    return me.granted;
  }

  mutable Mutex mu_;  // A leaf in the lock order.
  bool taken_ CURVEFS_GUARDED_BY(mu_) = false;
  std::list<Waiter*> waiters_ CURVEFS_GUARDED_BY(mu_);  // Each is on its thread's stack.
};

// Adopts a FlushLock that the caller holds, and unlocks it on destruction.
class CURVEFS_SCOPED_CAPABILITY [[nodiscard]] FlushLockGuard {
 public:
  FlushLockGuard(FlushLock& lock, std::adopt_lock_t) CURVEFS_REQUIRES(lock) : lock_(lock) {}
  ~FlushLockGuard() CURVEFS_RELEASE() { lock_.unlock(); }
  FlushLockGuard(const FlushLockGuard&) = delete;
  FlushLockGuard& operator=(const FlushLockGuard&) = delete;

 private:
  FlushLock& lock_;
};

}  // namespace curvefs::data
