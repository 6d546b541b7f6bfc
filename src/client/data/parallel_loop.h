// ParallelLoop runs the parts of loops on a limited number of threads. A flush uses it to have several
// uploads in flight.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>

#include "common/base/deferred_task.h"
#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs::data {

// Thread-safe. Its mutex is a leaf in the lock order.
class ParallelLoop {
 public:
  // If `threads` is 0, each caller runs all of its parts itself.
  // No call of Run may be in progress when the object is destroyed.
  explicit ParallelLoop(uint32_t threads) : max_threads_(threads), helpers_([this] { Help(); }, threads) {}

  // Calls part(0) to part(n - 1) concurrently, in any order, and returns when all have returned. The calling
  // thread runs parts too, so it makes progress even if the pool is busy, and it calls `between` after each
  // of them. If the caller is cancelled, so are the parts on other threads.
  void Run(size_t n, const std::function<void(size_t)>& part, const std::function<void()>& between = [] {});
  // Like Run, but skips the remaining parts once one has failed, and returns that error.
  Status RunUntilError(size_t n, const std::function<Status(size_t)>& part);
  // Like Run, for a loop that grows while it runs. The caller calls `count` every few milliseconds, and it
  // returns the number of parts so far. The loop ends as soon as all of them have returned.
  void RunGrowing(const std::function<void(size_t)>& part, const std::function<size_t()>& count);

 private:
  struct Job {
    const std::function<void(size_t)>* part;
    size_t n;
    size_t next = 0;    // The next part to start.
    size_t unfinished;  // The parts that have not returned.
    std::atomic<bool> cancelled{false};
  };
  void Help();
  bool RunNextPart(Job& job) CURVEFS_REQUIRES(mu_);

  Mutex mu_;  // Also guards the jobs.
  CondVar finished_;
  std::deque<std::shared_ptr<Job>> jobs_ CURVEFS_GUARDED_BY(mu_);  // Jobs that have parts left to start.
  size_t busy_threads_ CURVEFS_GUARDED_BY(mu_) = 0;
  const size_t max_threads_;
  DeferredTask helpers_;
};

}  // namespace curvefs::data
