// DeferredTask runs a function in the background, at once or after a delay, so that one run serves many
// requests.
//
// A task owns no thread. All tasks of a process share one pool, which starts a thread whenever a task is due
// and none is idle, so a task may block without delaying the others. Idle threads exit after a few seconds,
// and all threads have exited when the last task has been destroyed. They block asynchronous signals. See
// docs/design/client.md.
#pragma once

#include <atomic>
#include <functional>
#include <map>
#include <memory>

#include "common/base/clock.h"

namespace curvefs {

// Thread-safe. All methods but Stop may be called under any lock. A task must not be used in the child of a
// fork.
class DeferredTask {
 public:
  // `work` runs with no lock held. At most `max_runs` calls of it are in progress at a time.
  explicit DeferredTask(std::function<void()> work, size_t max_runs = 1)
      : DeferredTask({}, std::move(work), max_runs) {}
  DeferredTask(Duration delay, std::function<void()> work, size_t max_runs = 1);
  ~DeferredTask() { Stop(); }
  DeferredTask(const DeferredTask&) = delete;
  DeferredTask& operator=(const DeferredTask&) = delete;

  // Schedules the next run for `time`, unless it is scheduled earlier. A task remembers only that one run, so
  // a function that finds no work yet must schedule itself again. SteadyTime::max() schedules nothing.
  void ScheduleAt(SteadyTime time);
  void Schedule() { ScheduleAt(Clock::System().Steady() + delay_); }
  void FlushNow() { ScheduleAt({}); }  // Does not wait for the run.
  void RaiseMaxRuns(size_t max_runs);
  // Cancels the scheduled run and all later ones, and waits for those in progress. Idempotent; not to be
  // called from `work`.
  void Stop();

 private:
  class Pool;
  using Queue = std::multimap<SteadyTime, DeferredTask*>;

  const std::shared_ptr<Pool> pool_;
  const Duration delay_;
  const std::function<void()> work_;
  // The pool's mutex guards these. The task is in a queue if it is scheduled and `runs_ < max_runs_`.
  std::atomic<SteadyTime> due_ = SteadyTime::max();
  size_t runs_ = 0, max_runs_;
  bool stopped_ = false;
  Queue* queue_ = nullptr;
  Queue::iterator position_;
};

}  // namespace curvefs
