#include "client/group/threads.h"

#include <utility>

#include "common/base/cancellation.h"

namespace curvefs::group {

TaskPool::~TaskPool() {
  RelockableMutexLock lock(mu_);
  stop_ = true;
  work_.NotifyAll();
  lock.Unlock();
  for (Thread& thread : threads_) thread.Join();
}

void TaskPool::Post(std::function<void()> task) {
  const MutexLock lock(mu_);
  tasks_.push_back(std::move(task));
  if (tasks_.size() > idle_ && threads_.size() < max_threads_)
    threads_.emplace_back([this] { RunTasks(); }).SetName(name_);
  work_.NotifyOne();
}

void TaskPool::RunTasks() {
  const CancellationScope scope([this] { return stop_.load(); });
  RelockableMutexLock lock(mu_);
  for (;;) {
    ++idle_;
    while (!stop_ && tasks_.empty()) work_.Wait(mu_);
    --idle_;
    if (stop_) return;
    std::function<void()> task = std::move(tasks_.front());
    tasks_.pop_front();
    lock.Unlock();
    std::exchange(task, nullptr)();
    lock.Lock();
  }
}

}  // namespace curvefs::group
