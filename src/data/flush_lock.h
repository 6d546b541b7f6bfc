// Turn: who may store and change the committed content of a file. A lock that is held over I/O, and by one
// thread for up to a thousand files at once, which is more than the checkers of mutexes allow for.
#pragma once

#include <list>
#include <utility>

#include "base/blocking.h"
#include "base/cancellation.h"
#include "base/mutex.h"
#include "base/status.h"

namespace curvefs::data {

// Waiters get the lock in order of arrival, so a flusher that retries cannot starve them. Lockable: who holds
// many of them does so in std::unique_locks, which clang cannot follow, and says AssertHeld where it matters.
class CURVEFS_CAPABILITY("turn") FlushLock {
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
    AboutToBlock();  // the holder may be waiting for the object store
    Waiter me;
    MutexLock guard(mu_);
    if (!std::exchange(taken_, true)) return true;
    waiters_.push_back(&me);
    while (!me.granted && WaitUnlessCancelled(me.wake, mu_)) {
    }
    if (!me.granted) waiters_.remove(&me);
    return me.granted;
  }

  mutable Mutex mu_;  // a leaf
  bool taken_ CURVEFS_GUARDED_BY(mu_) = false;
  std::list<Waiter*> waiters_ CURVEFS_GUARDED_BY(mu_);  // each lives on its thread's stack
};

struct AlreadyLocked {};
inline constexpr AlreadyLocked kAlreadyLocked;

// Unlocks a Turn that the caller already holds when the object is destroyed.
class CURVEFS_SCOPED_CAPABILITY [[nodiscard]] TurnLock {
 public:
  TurnLock(FlushLock& turn, AlreadyLocked) CURVEFS_REQUIRES(turn) : turn_(turn) {}
  ~TurnLock() CURVEFS_RELEASE() { turn_.unlock(); }
  TurnLock(const TurnLock&) = delete;
  TurnLock& operator=(const TurnLock&) = delete;

 private:
  FlushLock& turn_;
};

}  // namespace curvefs::data
