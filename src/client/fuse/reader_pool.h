// ReaderPool decides which workers read requests from the kernel (see docs/design/client.md).
//
// Waking a thread costs more than most operations, and the kernel wakes one per request if several sleep in
// read(2). So the pool keeps as few readers as possible, initially one, and a reader polls briefly before it
// sleeps; under load it never sleeps. A reader that is about to block leaves the pool, but wakes no thread.
// The parked workers sleep in epoll_wait(2), which watches the device only while a reader is missing, so one
// of them takes over if a request arrives before the reader returns. The pool grows while requests queue up,
// and shrinks to one reader when idle. Workers start when they are needed, and exit when they have been
// parked for a while.
#pragma once

#include <atomic>
#include <chrono>
#include <functional>

#include "common/base/mutex.h"

namespace curvefs::fuse {

// Thread-safe.
class ReaderPool {
 public:
  // `device_fd` is readable while a request is queued. `max_readers` must be at least 1. `need_worker` is
  // called, without a lock, when a reader is missing and no worker is parked.
  ReaderPool(
      int device_fd, int max_readers, std::function<void()> need_worker = [] {},
      Duration park_timeout = std::chrono::seconds(10));
  ~ReaderPool();

  // Blocks until the calling thread becomes a reader. Returns false after Stop() or `park_timeout`, or at
  // once unless it may `park`.
  bool Enter(bool park = true);
  // Ends the calling thread's turn as a reader, so that another worker can take over.
  void Leave();
  // Called by an idle reader. Leaves and returns true, unless it is the only reader.
  bool LeaveIfSpare();
  // Allows one more reader, up to the limit.
  void Grow();
  // Makes all current and future calls to Enter() return false.
  void Stop();
  bool has_reader() const {
    MutexLock lock(mu_);
    return readers_ > 0 || parked_ > 0;
  }
  // Returns the number of threads that are blocked in Enter().
  size_t waiting() const {
    MutexLock lock(mu_);
    return parked_;
  }

 private:
  void WatchDevice(bool watch) CURVEFS_REQUIRES(mu_);
  void FillVacancy(RelockableMutexLock& lock) CURVEFS_NO_THREAD_SAFETY_ANALYSIS;  // May release the lock.

  const int device_fd_, epoll_fd_, stop_fd_, max_readers_;
  const std::function<void()> need_worker_;
  const Duration park_timeout_;
  mutable Mutex mu_;
  size_t parked_ CURVEFS_GUARDED_BY(mu_) = 0;
  bool watching_ CURVEFS_GUARDED_BY(mu_) = false;
  int readers_ CURVEFS_GUARDED_BY(mu_) = 0;
  int wanted_ CURVEFS_GUARDED_BY(mu_) = 1;
  bool stopped_ CURVEFS_GUARDED_BY(mu_) = false;
};

// Predicts whether a small READ finishes faster than another thread could wake up. If so, a reader serves it
// without leaving the ReaderPool. Thread-safe.
class QuickReads {
 public:
  static constexpr uint32_t kMaxBytes = 64 << 10;  // The largest READ that counts as small.
  static constexpr std::chrono::nanoseconds kQuick = std::chrono::microseconds(200);

  bool Likely() const { return average_ns_.load(std::memory_order_relaxed) <= kQuick.count(); }
  // Records the duration of a small READ. Concurrent calls may lose a sample.
  void Record(std::chrono::nanoseconds time) {
    const int64_t average = average_ns_.load(std::memory_order_relaxed);
    average_ns_.store(average + (time.count() - average) / 8, std::memory_order_relaxed);
  }

 private:
  std::atomic<int64_t> average_ns_ = 0;  // An exponentially weighted moving average.
};

}  // namespace curvefs::fuse
