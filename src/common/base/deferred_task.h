// Runs a function on a background thread after a delay, so that one run serves many requests.
#pragma once

#include <functional>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/thread.h"

namespace curvefs {

// Thread-safe. At most one call of the function is in progress at a time.
class DeferredTask {
 public:
  // Starts the thread. `work` runs on it, with no lock held.
  DeferredTask(Duration delay, std::function<void()> work);
  ~DeferredTask() { Stop(); }
  DeferredTask(const DeferredTask&) = delete;
  DeferredTask& operator=(const DeferredTask&) = delete;

  // Runs the function after the delay. Does nothing if a run is already scheduled and has not started.
  void Schedule();
  // Runs the function as soon as possible, without the delay. Does not wait for it.
  void FlushNow();
  // Cancels any scheduled run and waits for a run in progress. Idempotent; not to be called from `work`.
  void Stop();

 private:
  void Run();

  const Duration delay_;
  const std::function<void()> work_;
  Mutex mu_;  // No other lock is acquired while this one is held.
  CondVar wake_;
  bool scheduled_ CURVEFS_GUARDED_BY(mu_) = false;
  bool skip_delay_ CURVEFS_GUARDED_BY(mu_) = false;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  Thread thread_;
};

}  // namespace curvefs
