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
    RunNextPart(*job);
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

}  // namespace curvefs::data
