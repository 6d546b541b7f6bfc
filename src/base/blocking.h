// Telling a thread's employer that the thread is about to wait for long.
//
// A thread that others rely on (the one that reads the kernel's requests) sets a hook; whoever makes a thread
// wait for memory or a disk calls AboutToBlock first, so that the work can be handed to another thread.
#pragma once

#include <functional>

#include "base/clock.h"
#include "base/mutex.h"

namespace curvefs {

// Calls this thread's hook, if it has one. Cheap when it has none. Not under a lock that the hook could need.
void AboutToBlock();

// Whether nobody waits for this thread as far as its employer knows: then it may wait for a moment, less than
// it takes another to wake up, before it calls AboutToBlock.
bool MayWaitAMoment();
inline constexpr Duration kMoment = std::chrono::microseconds(150);

// A MutexLock for a mutex that is held over long waits.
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

// This thread's hook while it lives.
class BlockingHook {
 public:
  explicit BlockingHook(std::function<void()> hook);
  ~BlockingHook();
  BlockingHook(const BlockingHook&) = delete;
  BlockingHook& operator=(const BlockingHook&) = delete;
  void SetAwaited(bool awaited) { awaited_ = awaited; }

 private:
  friend void AboutToBlock();
  friend bool MayWaitAMoment();
  std::function<void()> hook_;
  BlockingHook* outer_;
  bool awaited_ = false;
};

}  // namespace curvefs
