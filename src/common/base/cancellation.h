// Cancellation of blocking calls. See docs/design/client.md.
//
// A thread that serves a request installs a CancellationScope. Code that may wait for the network, or for
// another thread that does, waits with the functions below and returns an error once the request is
// cancelled. Threads without a scope are never cancelled and do not poll.
#pragma once

#include <functional>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs {

// How often a waiting thread checks for cancellation.
inline constexpr Duration kCancellationInterval = std::chrono::milliseconds(200);

// Sets the calling thread's cancellation check for the lifetime of the object. Scopes nest, and only the
// innermost one applies. A null check therefore protects work that must finish.
class CancellationScope {
 public:
  // `cancelled` runs on this thread and may do file I/O.
  explicit CancellationScope(std::function<bool()> cancelled);
  ~CancellationScope();
  CancellationScope(const CancellationScope&) = delete;
  CancellationScope& operator=(const CancellationScope&) = delete;

 private:
  friend bool IsCancelled();
  friend bool WaitUnlessCancelled(CondVar& cv, Mutex& mu, SteadyTime until);

  const std::function<bool()> cancelled_;
  CancellationScope* const outer_;
  SteadyTime next_check_{};  // zero until the first wait
};

// Runs the check of the calling thread. It may be slow, so call it only after a wait or a failure.
bool IsCancelled();

// The error for a wait that ended because of cancellation; its code is kInterrupted.
Status CancelledError();

// Like CondVar::WaitUntil, but returns false if the thread has been cancelled. It may return true early, so
// the caller loops on its condition and its deadline. `mu` is released while the check runs.
[[nodiscard]] bool WaitUnlessCancelled(CondVar& cv, Mutex& mu, SteadyTime until = SteadyTime::max())
    CURVEFS_REQUIRES(mu);

// Locks a mutex that may be held during a network call. Returns false without the lock if the thread is
// cancelled first. Calls AboutToBlock before it waits.
[[nodiscard]] bool LockUnlessCancelled(Mutex& mu) CURVEFS_TRY_ACQUIRE(true, mu);

// Unlocks a mutex that the caller already holds when the object is destroyed.
class CURVEFS_SCOPED_CAPABILITY [[nodiscard]] AdoptedLock {
 public:
  explicit AdoptedLock(Mutex& mu) CURVEFS_REQUIRES(mu) : mu_(mu) {}
  ~AdoptedLock() CURVEFS_RELEASE() { mu_.Unlock(); }
  AdoptedLock(const AdoptedLock&) = delete;
  AdoptedLock& operator=(const AdoptedLock&) = delete;

 private:
  Mutex& mu_;
};

}  // namespace curvefs
