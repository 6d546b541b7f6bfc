#include "client/data/workers.h"

#include <algorithm>

#include "common/base/cancellation.h"

namespace curvefs::data {

Workers::Workers(uint32_t threads, const std::string& name) {
  for (uint32_t i = 0; i < threads; ++i) {
    threads_.emplace_back([this] { Main(); });
    threads_.back().SetName((name + "-" + std::to_string(i % 1000)).c_str());
  }
}

Workers::~Workers() {
  {
    MutexLock lock(mu_);
    stop_ = true;
  }
  work_.NotifyAll();
  for (auto& t : threads_) t.Join();
}

// Runs the next part of the job without the lock. Returns false if all parts have started.
bool Workers::RunNextPart(Job& job) {
  if (job.next == job.n) return false;
  const size_t i = job.next++;
  mu_.Unlock();
  (*job.part)(i);
  mu_.Lock();
  if (--job.unfinished == 0) finished_.NotifyAll();
  return true;
}

void Workers::Main() {
  MutexLock lock(mu_);
  while (true) {
    while (!stop_ && jobs_.empty()) work_.Wait(mu_);
    if (stop_) return;
    const auto job = jobs_.front();
    // Serve the jobs in round-robin order.
    jobs_.pop_front();
    if (job->next + 1 < job->n) jobs_.push_back(job);
    const CancellationScope scope([&job] { return job->cancelled.load(); });
    ++busy_threads_;
    RunNextPart(*job);
    --busy_threads_;
  }
}

void Workers::Run(size_t n, const std::function<void(size_t)>& part, const std::function<void()>& between) {
  if (n == 0) return;
  auto job = std::make_shared<Job>();
  job->part = &part;
  job->n = job->unfinished = n;
  RelockableMutexLock lock(mu_);
  if (n > 1 && !threads_.empty()) {
    jobs_.push_back(job);
    work_.NotifyAll();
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

void Workers::RunGrowing(const std::function<void(size_t)>& part, const std::function<size_t()>& count) {
  constexpr Duration kPollInterval = std::chrono::milliseconds(10);
  const auto job = std::make_shared<Job>();
  job->part = &part;
  for (;;) {
    const size_t n = count();
    const MutexLock lock(mu_);
    for (; job->n < n; ++job->n, ++job->unfinished) work_.NotifyOne();
    if (job->next < job->n && std::ranges::count(jobs_, job) == 0) jobs_.push_back(job);
    // The caller runs a part only if other loops occupy the whole pool, because it cannot add parts
    // meanwhile.
    const bool helped =
        busy_threads_ == threads_.size() && job->unfinished == job->n - job->next && RunNextPart(*job);
    if (!helped && job->unfinished > 0 &&
        !WaitUnlessCancelled(finished_, mu_, Clock::System().Steady() + kPollInterval))
      job->cancelled = true;
    if (job->unfinished == 0) return (void)std::erase(jobs_, job);
  }
}

}  // namespace curvefs::data
