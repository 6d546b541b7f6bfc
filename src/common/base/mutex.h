// Wrappers around the standard mutexes with annotations for clang's lock analysis
// (common/base/thread_annotations.h). Code in src/ must use these instead of the standard types, which have
// no annotations.
//
//   class Counter {
//    public:
//     void Add() {
//       MutexLock lock(mu_);
//       ++count_;
//       changed_.NotifyAll();
//     }
//     void WaitFor(int n) {
//       MutexLock lock(mu_);
//       while (count_ < n) changed_.Wait(mu_);
//     }
//
//    private:
//     Mutex mu_;
//     CondVar changed_;  // Signaled when count_ changes.
//     int count_ CURVEFS_GUARDED_BY(mu_) = 0;
//   };
//
// Do not block on the network, a disk or an object store while holding a mutex, unless the comment on that
// mutex allows it and explains why.
#pragma once

#include <pthread.h>

#include <atomic>
#include <chrono>
#include <mutex>
#include <shared_mutex>

#include "common/base/clock.h"
#include "common/base/thread_annotations.h"

namespace curvefs {

// An exclusive lock. Not recursive.
class CURVEFS_CAPABILITY("mutex") Mutex {
 public:
  Mutex() = default;
  Mutex(const Mutex&) = delete;
  Mutex& operator=(const Mutex&) = delete;

  void Lock() CURVEFS_ACQUIRE() { mu_.lock(); }
  void Unlock() CURVEFS_RELEASE() { mu_.unlock(); }
  [[nodiscard]] bool TryLock() CURVEFS_TRY_ACQUIRE(true) { return mu_.try_lock(); }
  // Waits for the mutex for about `timeout`. Returns false if the time ran out.
  [[nodiscard]] bool TryLockFor(std::chrono::nanoseconds timeout) CURVEFS_TRY_ACQUIRE(true) {
    const int64_t ns =
        (std::chrono::system_clock::now().time_since_epoch() + timeout) / std::chrono::nanoseconds(1);
    const timespec deadline{.tv_sec = ns / 1'000'000'000, .tv_nsec = ns % 1'000'000'000};
    return pthread_mutex_timedlock(mu_.native_handle(), &deadline) == 0;
  }
  // Informs the analysis that the mutex is held where it cannot infer that. Checks nothing at run time.
  void AssertHeld() const CURVEFS_ASSERT_CAPABILITY(this) {}

 private:
  friend class CondVar;

  std::mutex mu_;
};

// A reader-writer lock. Not recursive, even for readers. A waiting writer has priority over later readers,
// whereas std::shared_mutex lets a stream of readers starve it.
class CURVEFS_CAPABILITY("mutex") SharedMutex {
 public:
  SharedMutex() = default;
  SharedMutex(const SharedMutex&) = delete;
  SharedMutex& operator=(const SharedMutex&) = delete;

  void Lock() CURVEFS_ACQUIRE() {
    if (mu_.try_lock()) return;
    waiting_.fetch_add(1, std::memory_order_relaxed);
    {
      const std::lock_guard turn(turn_);
      mu_.lock();
    }
    waiting_.fetch_sub(1, std::memory_order_relaxed);
  }
  void Unlock() CURVEFS_RELEASE() { mu_.unlock(); }
  [[nodiscard]] bool TryLock() CURVEFS_TRY_ACQUIRE(true) { return mu_.try_lock(); }
  void LockShared() CURVEFS_ACQUIRE_SHARED() {
    if (waiting_.load(std::memory_order_relaxed) > 0) const std::lock_guard turn(turn_);
    mu_.lock_shared();
  }
  void UnlockShared() CURVEFS_RELEASE_SHARED() { mu_.unlock_shared(); }
  [[nodiscard]] bool TryLockShared() CURVEFS_TRY_ACQUIRE_SHARED(true) {
    return waiting_.load(std::memory_order_relaxed) == 0 && mu_.try_lock_shared();
  }
  void AssertHeld() const CURVEFS_ASSERT_CAPABILITY(this) {}

 private:
  std::atomic<int> waiting_{0};  // The number of waiting writers.
  std::mutex turn_;              // Held by a waiting writer. Acquired before mu_.
  std::shared_mutex mu_;
};

// A capability for clang's analysis that does nothing at run time. It marks state that belongs to the one
// thread that currently performs a role, when some other mechanism guarantees that there is only one.
class CURVEFS_CAPABILITY("role") Role {
 public:
  void Begin() CURVEFS_ACQUIRE() {}
  void End() CURVEFS_RELEASE() {}
  void AssertHeld() const CURVEFS_ASSERT_CAPABILITY(this) {}
};

// Holds a mutex until the end of the scope.
class CURVEFS_SCOPED_CAPABILITY [[nodiscard]] MutexLock {
 public:
  explicit MutexLock(Mutex& mu) CURVEFS_ACQUIRE(mu) : mu_(mu) { mu_.Lock(); }
  ~MutexLock() CURVEFS_RELEASE() { mu_.Unlock(); }
  MutexLock(const MutexLock&) = delete;
  MutexLock& operator=(const MutexLock&) = delete;

 private:
  Mutex& mu_;
};

// Like MutexLock, but can release and reacquire the mutex within the scope.
class CURVEFS_SCOPED_CAPABILITY [[nodiscard]] RelockableMutexLock {
 public:
  explicit RelockableMutexLock(Mutex& mu) CURVEFS_ACQUIRE(mu) : mu_(mu), held_(true) { mu_.Lock(); }
  ~RelockableMutexLock() CURVEFS_RELEASE() {
    if (held_) mu_.Unlock();
  }
  RelockableMutexLock(const RelockableMutexLock&) = delete;
  RelockableMutexLock& operator=(const RelockableMutexLock&) = delete;

  void Unlock() CURVEFS_RELEASE() {
    mu_.Unlock();
    held_ = false;
  }
  void Lock() CURVEFS_ACQUIRE() {
    mu_.Lock();
    held_ = true;
  }

 private:
  Mutex& mu_;
  bool held_;
};

class CURVEFS_SCOPED_CAPABILITY [[nodiscard]] WriterLock {
 public:
  explicit WriterLock(SharedMutex& mu) CURVEFS_ACQUIRE(mu) : mu_(mu) { mu_.Lock(); }
  ~WriterLock() CURVEFS_RELEASE() { mu_.Unlock(); }
  WriterLock(const WriterLock&) = delete;
  WriterLock& operator=(const WriterLock&) = delete;

 private:
  SharedMutex& mu_;
};

class CURVEFS_SCOPED_CAPABILITY [[nodiscard]] ReaderLock {
 public:
  explicit ReaderLock(SharedMutex& mu) CURVEFS_ACQUIRE_SHARED(mu) : mu_(mu) { mu_.LockShared(); }
  ~ReaderLock() CURVEFS_RELEASE() { mu_.UnlockShared(); }
  ReaderLock(const ReaderLock&) = delete;
  ReaderLock& operator=(const ReaderLock&) = delete;

 private:
  SharedMutex& mu_;
};

// A condition variable. A wait releases the mutex and may wake spuriously, so callers loop on their
// condition. There is no overload that takes a predicate, because clang cannot see that the predicate runs
// under the mutex.
class CondVar {
 public:
  // With glibc before 2.30, the timeouts of std::condition_variable follow the wall clock.
  CondVar() {
    pthread_condattr_t attributes;
    ::pthread_condattr_init(&attributes);
    ::pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    ::pthread_cond_init(&cv_, &attributes);
  }
  ~CondVar() { ::pthread_cond_destroy(&cv_); }
  CondVar(const CondVar&) = delete;
  CondVar& operator=(const CondVar&) = delete;

  void Wait(Mutex& mu) CURVEFS_REQUIRES(mu) { ::pthread_cond_wait(&cv_, mu.mu_.native_handle()); }
  // Returns false on timeout. `time` is passed by value because it is read again after the wait, when the
  // caller's variable may have changed or been destroyed.
  bool WaitUntil(Mutex& mu, SteadyTime time) CURVEFS_REQUIRES(mu) {
    const int64_t ns = time.time_since_epoch() / std::chrono::nanoseconds(1);
    const timespec deadline{.tv_sec = ns / 1'000'000'000, .tv_nsec = ns % 1'000'000'000};
    ::pthread_cond_timedwait(&cv_, mu.mu_.native_handle(), &deadline);
    return SteadyTime::clock::now() < time;
  }
  void NotifyOne() { ::pthread_cond_signal(&cv_); }
  void NotifyAll() { ::pthread_cond_broadcast(&cv_); }

 private:
  pthread_cond_t cv_;
};

}  // namespace curvefs
