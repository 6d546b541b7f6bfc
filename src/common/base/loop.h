// Two ways to serialize access to state.
//
// A Strand protects a piece of state, such as a copyset, and admits one writer or any number of readers. It
// has no thread: the caller runs its own operation, which saves the two thread switches (20 µs each) that a
// queue would cost.
//
// A Loop runs tasks one at a time, immediately or after a delay. ThreadLoop has its own thread. ManualLoop
// runs tasks only when a test or the simulator advances its clock.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <thread>
#include <utility>

#include "common/base/clock.h"
#include "common/base/mutex.h"

namespace curvefs {

// Clang's analysis treats a strand as a lock. Annotate its state with CURVEFS_GUARDED_BY(strand_), and call:
//   strand_.Run([&]() CURVEFS_REQUIRES(strand_) { ++owned_; });
//   strand_.Read([&]() CURVEFS_REQUIRES_SHARED(strand_) { return owned_; });
class CURVEFS_CAPABILITY("strand") Strand {
 public:
  // Runs f() with exclusive access. Must not be called from inside the same strand.
  template <typename F>
  decltype(auto) Run(F&& f)
      CURVEFS_EXCLUDES(this) CURVEFS_NO_THREAD_SAFETY_ANALYSIS {  // `f` requires this strand.
    const Writer inside(*this);
    return std::forward<F>(f)();
  }
  // Yields until the threads that are waiting for the strand have entered it. A long job calls this between
  // its steps. Otherwise it would starve them, because a running thread reacquires a lock before a sleeping
  // thread wakes up.
  void YieldToWaiters() {
    for (int i = 0; i < kMaxYields && waiting_.load(std::memory_order_relaxed) > 0; ++i)
      std::this_thread::yield();
  }
  // Runs f() with shared access.
  template <typename F>
  decltype(auto) Read(F&& f) const CURVEFS_EXCLUDES(this) CURVEFS_NO_THREAD_SAFETY_ANALYSIS {
    const Reader inside(*this);
    return std::forward<F>(f)();
  }

 private:
  static constexpr int kMaxYields = 10'000;  // New waiters may keep arriving.
  struct Waiting {
    explicit Waiting(std::atomic<int>& n) : count(n) { ++count; }
    ~Waiting() { --count; }
    std::atomic<int>& count;
  };
  struct CURVEFS_SCOPED_CAPABILITY Writer {
    explicit Writer(Strand& s) CURVEFS_ACQUIRE(s.mu_) : mu(s.mu_) {
      if (mu.TryLock()) return;
      const Waiting waiting(s.waiting_);
      mu.Lock();
    }
    ~Writer() CURVEFS_RELEASE() { mu.Unlock(); }
    SharedMutex& mu;
  };
  struct CURVEFS_SCOPED_CAPABILITY Reader {
    explicit Reader(const Strand& s) CURVEFS_ACQUIRE_SHARED(s.mu_) : mu(s.mu_) {
      if (mu.TryLockShared()) return;
      const Waiting waiting(s.waiting_);
      mu.LockShared();
    }
    ~Reader() CURVEFS_RELEASE() { mu.UnlockShared(); }
    SharedMutex& mu;
  };
  mutable SharedMutex mu_;
  mutable std::atomic<int> waiting_{0};
};

class Loop {
 public:
  using Task = std::function<void()>;
  virtual ~Loop() = default;

  // Runs `task` on the loop no sooner than `delay` from now, after all tasks that are due earlier.
  // Thread-safe.
  virtual void After(Duration delay, Task task) = 0;
  void Post(Task task) { After(Duration::zero(), std::move(task)); }
  virtual const Clock& clock() const = 0;
};

// A loop with its own thread. Tasks that have not started when the loop stops are dropped.
class ThreadLoop final : public Loop {
 public:
  explicit ThreadLoop(std::string name);  // `name` names the thread; Linux uses its first 15 characters.
  ~ThreadLoop() override;                 // Calls Stop().
  void After(Duration delay, Task task) override;
  const Clock& clock() const override { return Clock::System(); }

  // Waits for the running task and stops the thread. Idempotent. Must not be called from a task of this loop.
  void Stop();

 private:
  void Main();

  Mutex mu_;  // Leaf lock. Not held while a task runs.
  CondVar wake_;
  // Ordered by due time, then by order of arrival.
  std::multimap<SteadyTime, Task> tasks_ CURVEFS_GUARDED_BY(mu_);
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

// A loop and a clock for tests. Time passes and tasks run only in Advance. Not thread-safe.
class ManualLoop final : public Loop, public Clock {
 public:
  void After(Duration delay, Task task) override;
  const Clock& clock() const override { return *this; }
  Timestamp Wall() const override { return {kEpoch + now_.time_since_epoch().count()}; }
  SteadyTime Steady() const override { return now_; }

  // Advances the clock by `d` and runs each task at its due time. Returns the number of tasks that ran.
  size_t Advance(Duration d);

 private:
  static constexpr int64_t kEpoch = 1'700'000'000'000'000'000;
  SteadyTime now_{Duration(1)};
  std::multimap<SteadyTime, Task> tasks_;
};

}  // namespace curvefs
