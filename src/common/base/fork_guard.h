// Keeps process-wide state usable in the child of fork(2). See docs/design/client.md.
//
// A child has only the thread that called fork, so a lock that another thread held at that moment is never
// released. Code of the client that takes a process-wide lock, whether its own or one inside OpenSSL or
// libcurl, must therefore hold a ForkGuard. All functions are thread-safe.
#pragma once

#include "common/base/mutex.h"

namespace curvefs {

// Makes fork(2) honor ForkGuard and CloseOnFork, which otherwise have no effect. libcurvefs calls it once,
// before it starts threads. The programs fork only before they start threads, and do not call it.
void InstallForkGuards();

// Delays fork(2) on other threads while the object exists. Guards may nest, and do not exclude each other.
// The holder must not fork, and must not wait for long.
class [[nodiscard]] ForkGuard {
 public:
  ForkGuard();
  ~ForkGuard();
  ForkGuard(const ForkGuard&) = delete;
  ForkGuard& operator=(const ForkGuard&) = delete;

 private:
  const bool held_;
};

// A MutexLock under a ForkGuard.
class CURVEFS_SCOPED_CAPABILITY [[nodiscard]] ForkSafeLock {
 public:
  explicit ForkSafeLock(Mutex& mu) CURVEFS_ACQUIRE(mu) : mu_(mu) { mu_.Lock(); }
  ~ForkSafeLock() CURVEFS_RELEASE() { mu_.Unlock(); }

 private:
  const ForkGuard guard_;
  Mutex& mu_;
};

// While the object exists, a child closes its copy of `fd`, so that it does not prolong a flock(2) lock.
// Destroy the object before `fd` is closed.
class CloseOnFork {
 public:
  explicit CloseOnFork(int fd);
  ~CloseOnFork();
  CloseOnFork(const CloseOnFork&) = delete;
  CloseOnFork& operator=(const CloseOnFork&) = delete;

 private:
  const int fd_;
};

}  // namespace curvefs
