#include "common/base/loop.h"

#include <optional>

#include "common/base/cancellation.h"

namespace curvefs {

// The task may lead to the destruction of the queue, so this thread must be done with it before the task
// starts.
void TaskQueue::After(Duration delay, Task task) {
  const MutexLock lock(mu_);
  if (!stop_) runner_.ScheduleAt(tasks_.emplace(clock().Steady() + delay, std::move(task))->first);
}

bool TaskQueue::idle() {
  const MutexLock lock(mu_);
  return tasks_.empty() && running_ == 0;
}

void TaskQueue::Stop() {
  RelockableMutexLock lock(mu_);
  stop_ = true;
  auto discarded = std::exchange(tasks_, {});
  lock.Unlock();
  discarded.clear();  // A running task may depend on a thread that waits for this.
  runner_.Stop();
}

void TaskQueue::RunDueTasks() {
  std::optional<CancellationScope> scope;
  if (on_stop_ == OnStop::kCancel) scope.emplace([this] { return stopped(); });
  RelockableMutexLock lock(mu_);
  while (!tasks_.empty()) {
    Task task;
    if (tasks_.begin()->first <= clock().Steady()) task = std::move(tasks_.extract(tasks_.begin()).mapped());
    if (!tasks_.empty()) runner_.ScheduleAt(tasks_.begin()->first);
    if (!task) return;
    ++running_;
    lock.Unlock();
    std::exchange(task, nullptr)();
    lock.Lock();
    --running_;
  }
}

void ManualLoop::After(Duration delay, Task task) {
  tasks_.emplace(now_ + delay, std::move(task));
}

size_t ManualLoop::Advance(Duration d) {
  SteadyTime until = now_ + d;
  size_t run = 0;
  while (!tasks_.empty() && tasks_.begin()->first <= until) {
    if (tasks_.begin()->first > now_) now_ = tasks_.begin()->first;
    Task task = std::move(tasks_.begin()->second);
    tasks_.erase(tasks_.begin());
    task();
    ++run;
  }
  now_ = until;
  return run;
}

}  // namespace curvefs
