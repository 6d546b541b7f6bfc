#include "common/base/deferred_task.h"

#include <utility>

namespace curvefs {

DeferredTask::DeferredTask(Duration delay, std::function<void()> work)
    : delay_(delay), work_(std::move(work)), thread_([this] { Run(); }) {}

void DeferredTask::Schedule() {
  MutexLock lock(mu_);
  if (std::exchange(scheduled_, true)) return;
  wake_.NotifyAll();
}

void DeferredTask::FlushNow() {
  MutexLock lock(mu_);
  scheduled_ = skip_delay_ = true;
  wake_.NotifyAll();
}

void DeferredTask::Stop() {
  {
    MutexLock lock(mu_);
    stop_ = true;
    wake_.NotifyAll();
  }
  thread_.Join();
}

void DeferredTask::Run() {
  for (;;) {
    {
      MutexLock lock(mu_);
      while (!stop_ && !scheduled_) wake_.Wait(mu_);
      const SteadyTime until = Clock::System().Steady() + delay_;
      while (!stop_ && !skip_delay_ && Clock::System().Steady() < until) wake_.WaitUntil(mu_, until);
      if (stop_) return;
      scheduled_ = skip_delay_ = false;
    }
    work_();
  }
}

}  // namespace curvefs
