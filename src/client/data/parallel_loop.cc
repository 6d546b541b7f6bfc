#include "client/data/parallel_loop.h"

#include <algorithm>

#include "common/base/cancellation.h"

namespace curvefs::data {

// Runs the next part of the job without the lock. Returns false if all parts have started.
bool ParallelLoop::RunNextPart(Job& job) {
  if (job.next == job.n) return false;
  const size_t i = job.next++;
  mu_.Unlock();
  (*job.part)(i);
  mu_.Lock();
  if (--job.unfinished == 0) finished_.NotifyAll();
  return true;
}

void ParallelLoop::Help() {
  MutexLock lock(mu_);
  while (!jobs_.empty()) {
    const auto job = jobs_.front();
    // Serve the jobs in round-robin order.
    jobs_.pop_front();
    if (job->next + 1 < job->n) jobs_.push_back(job);
    if (!jobs_.empty()) helpers_.FlushNow();
    const CancellationScope scope([&job] { return job->cancelled.load(); });
    ++busy_threads_;
    RunNextPart(*job);
    --busy_threads_;
  }
}

void ParallelLoop::Run(size_t n, const std::function<void(size_t)>& part,
                       const std::function<void()>& between) {
  if (n == 0) return;
  auto job = std::make_shared<Job>();
  job->part = &part;
  job->n = job->unfinished = n;
  RelockableMutexLock lock(mu_);
  if (n > 1 && max_threads_ > 0) {
    jobs_.push_back(job);
    helpers_.FlushNow();
  }
  while (RunNextPart(*job)) {
    lock.Unlock();
    between();
    lock.Lock();
  }
  std::erase(jobs_, job);
  while (job->unfinished > 0) {
    if (!WaitUnlessCancelled(finished_, mu_)) job->cancelled = true;
  }
}

Status ParallelLoop::RunUntilError(size_t n, const std::function<Status(size_t)>& part) {
  std::atomic<bool> failed{false};
  Status first;
  Run(n, [&](size_t i) {
    Status s = failed ? Status() : part(i);
    if (!s.ok() && !failed.exchange(true)) first = std::move(s);
  });
  return first;
}

void ParallelLoop::RunGrowing(const std::function<void(size_t)>& part, const std::function<size_t()>& count) {
  constexpr Duration kPollInterval = std::chrono::milliseconds(10);
  const auto job = std::make_shared<Job>();
  job->part = &part;
  for (;;) {
    const size_t n = count();
    const MutexLock lock(mu_);
    for (; job->n < n; ++job->n, ++job->unfinished) helpers_.FlushNow();
    if (job->next < job->n && std::ranges::count(jobs_, job) == 0) jobs_.push_back(job);
    // The caller runs a part only if other loops occupy the whole pool, because it cannot add parts
    // meanwhile.
    const bool helped =
        busy_threads_ == max_threads_ && job->unfinished == job->n - job->next && RunNextPart(*job);
    if (!helped && job->unfinished > 0 &&
        !WaitUnlessCancelled(finished_, mu_, Clock::System().Steady() + kPollInterval))
      job->cancelled = true;
    if (job->unfinished == 0) return (void)std::erase(jobs_, job);
  }
}

}  // namespace curvefs::data
