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

// Like AboutToBlock, for a wait that ends with this object. The thread may then resume its role in the pool.
// Must not nest.
class [[nodiscard]] NetworkWait {
 public:
  NetworkWait();
  ~NetworkWait();
  NetworkWait(const NetworkWait&) = delete;
};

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
// applies. `on_wait`, if it is set, replaces `hook` for a NetworkWait, and runs at both its beginning and its
// end.
class BlockingHook {
 public:
  explicit BlockingHook(std::function<void()> hook, std::function<void(bool begins)> on_wait = nullptr);
  ~BlockingHook();
  BlockingHook(const BlockingHook&) = delete;
  BlockingHook& operator=(const BlockingHook&) = delete;

 private:
  friend void AboutToBlock();
  friend class NetworkWait;
  std::function<void()> hook_;
  std::function<void(bool)> on_wait_;
  BlockingHook* outer_;
};

}  // namespace curvefs
