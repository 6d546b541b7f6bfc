// Two ways to serialize access to state.
//
// A Strand protects a piece of state, such as a copyset, and admits one writer or any number of readers. It
// has no thread: the caller runs its own operation, which saves the two thread switches (20 µs each) that a
// queue would cost.
//
// A Loop runs tasks one at a time, immediately or after a delay. TaskQueue uses the thread pool. ManualLoop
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
#include "common/base/deferred_task.h"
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

// Starts tasks in order on the thread pool of common/base/deferred_task.h. They may block. Thread-safe.
class TaskQueue : public Loop {
 public:
  // What Stop does with the running tasks before it waits for them. See common/base/cancellation.h.
  enum class OnStop { kLetFinish, kCancel };

  // Only a queue with `max_running` 1 may be used as a Loop.
  explicit TaskQueue(size_t max_running = 1, OnStop on_stop = OnStop::kLetFinish)
      : on_stop_(on_stop), runner_([this] { RunDueTasks(); }, max_running) {}
  ~TaskQueue() override { Stop(); }
  void After(Duration delay, Task task) override;
  const Clock& clock() const override { return Clock::System(); }

  bool idle();  // No task is queued or running.
  // Destroys queued and later tasks, and waits for the running ones. Idempotent. Must not be called from a
  // task of this queue.
  void Stop();
  bool stopped() const { return stop_; }

 private:
  void RunDueTasks();

  const OnStop on_stop_;
  Mutex mu_;  // Not held while a task runs.
  // Ordered by due time, then by order of arrival.
  std::multimap<SteadyTime, Task> tasks_ CURVEFS_GUARDED_BY(mu_);
  size_t running_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::atomic<bool> stop_ = false;  // Set under `mu_`.
  DeferredTask runner_;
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
