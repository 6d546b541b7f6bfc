// Lets a worker thread notify its thread pool before it blocks.
//
// A thread that reads kernel requests installs a BlockingHook. Code that may wait for memory, a disk or the
// network calls AboutToBlock first, so that the pool can wake another thread to read the next request.
#pragma once

#include <functional>

#include "common/base/clock.h"
#include "common/base/mutex.h"

namespace curvefs {

// Calls the current thread's hook, if it has one. The caller must not hold a lock that the hook needs.
void AboutToBlock();

// Returns true if no request is known to be queued behind the current thread. The thread may then wait for up
// to kBriefWait, which is less than the cost of waking another thread, before it calls AboutToBlock.
bool MayWaitBriefly();
inline constexpr Duration kBriefWait = std::chrono::microseconds(150);

// A MutexLock for a mutex that can be held for a long time. Calls AboutToBlock if the mutex is contended.
class CURVEFS_SCOPED_CAPABILITY [[nodiscard]] BlockingLock {
 public:
  explicit BlockingLock(Mutex& mu) CURVEFS_ACQUIRE(mu) : mu_(mu) {
    if (mu_.TryLock()) return;
    AboutToBlock();
    mu_.Lock();
  }
  ~BlockingLock() CURVEFS_RELEASE() { mu_.Unlock(); }
  BlockingLock(const BlockingLock&) = delete;
  BlockingLock& operator=(const BlockingLock&) = delete;

 private:
  Mutex& mu_;
};

// Installs `hook` for the current thread until the object is destroyed. Hooks nest; the innermost one
// applies.
class BlockingHook {
 public:
  explicit BlockingHook(std::function<void()> hook);
  ~BlockingHook();
  BlockingHook(const BlockingHook&) = delete;
  BlockingHook& operator=(const BlockingHook&) = delete;
  // Records whether other requests are waiting for this thread; see MayWaitBriefly.
  void SetAwaited(bool awaited) { awaited_ = awaited; }

 private:
  friend void AboutToBlock();
  friend bool MayWaitBriefly();
  std::function<void()> hook_;
  BlockingHook* outer_;
  bool awaited_ = false;
};

}  // namespace curvefs
