#include "client/fuse/job_queue.h"

#include <utility>

namespace curvefs::fuse {

void JobQueue::Run(Job job) {
  MutexLock lock(mu_);
  if (stop_) return;
  if (threads_.size() <= busy_ + jobs_.size() && threads_.size() < max_threads_)
    threads_.emplace_back([this] { Main(); });
  jobs_.push_back(std::move(job));
  wake_.NotifyOne();
}

bool JobQueue::idle() {
  MutexLock lock(mu_);
  return jobs_.empty() && busy_ == 0;
}

void JobQueue::Stop() {
  std::deque<Job> discarded;
  {
    MutexLock lock(mu_);
    stop_ = true;
    discarded.swap(jobs_);
    wake_.NotifyAll();
  }
  discarded.clear();  // A running job may depend on a thread that waits for this.
  const MutexLock joining(join_mu_);
  for (Thread& thread : threads_) thread.Join();
}

void JobQueue::Main() {
  for (;;) {
    RelockableMutexLock lock(mu_);
    while (!stop_ && jobs_.empty()) wake_.Wait(mu_);
    if (stop_) return;
    Job job = std::move(jobs_.front());
    jobs_.pop_front();
    ++busy_;
    lock.Unlock();
    std::exchange(job, nullptr)();
    lock.Lock();
    --busy_;
  }
}

}  // namespace curvefs::fuse
