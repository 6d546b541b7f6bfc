// JobQueue runs the notifications that wait for locks of the kernel, and so must not run on a worker. Jobs
// start in order, on threads that are created on demand. Thread-safe.
#pragma once

#include <deque>
#include <functional>
#include <vector>

#include "common/base/mutex.h"
#include "common/base/thread.h"

namespace curvefs::fuse {

class JobQueue {
 public:
  using Job = std::function<void()>;

  explicit JobQueue(size_t max_threads) : max_threads_(max_threads) {}
  ~JobQueue() { Stop(); }

  void Run(Job job);  // Does not wait for the job.
  bool idle();
  // Destroys queued and later jobs, and joins the threads. They unblock at the latest when the FUSE
  // connection ends. Idempotent.
  void Stop();
  bool stopped() const { return stop_; }

 private:
  void Main();

  const size_t max_threads_;
  Mutex join_mu_;  // Serializes concurrent calls of Stop.
  Mutex mu_;
  CondVar wake_;
  std::deque<Job> jobs_ CURVEFS_GUARDED_BY(mu_);
  size_t busy_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::atomic<bool> stop_ = false;  // Set under `mu_`.
  std::vector<Thread> threads_;     // Grows under `mu_`, until `stop_` is set.
};

}  // namespace curvefs::fuse
