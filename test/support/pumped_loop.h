// A real-time Loop that runs its tasks on the test's thread, and only inside RunUntil or RunFor, so the tasks
// need no locks. Any thread may call After.
#pragma once

#include <functional>
#include <map>
#include <utility>

#include "common/base/loop.h"

namespace curvefs::test {

class PumpedLoop final : public Loop {
 public:
  void After(Duration delay, Task task) override {
    const MutexLock lock(mu_);
    tasks_.emplace(Clock::System().Steady() + delay, std::move(task));
    wake_.NotifyAll();
  }
  const Clock& clock() const override { return Clock::System(); }

  // Runs due tasks until `condition`, which is checked after each task, is true. Returns false if `limit`
  // expires first.
  bool RunUntil(const std::function<bool()>& condition, Duration limit) {
    const SteadyTime end = clock().Steady() + limit;
    while (!condition()) {
      Task task;
      {
        const MutexLock lock(mu_);
        while (tasks_.empty() || tasks_.begin()->first > clock().Steady()) {
          const SteadyTime until = tasks_.empty() ? end : std::min(end, tasks_.begin()->first);
          if (clock().Steady() >= end) return false;
          wake_.WaitUntil(mu_, until);
        }
        task = std::move(tasks_.begin()->second);
        tasks_.erase(tasks_.begin());
      }
      task();
    }
    return true;
  }
  void RunFor(Duration time) {
    RunUntil([] { return false; }, time);
  }

 private:
  Mutex mu_;
  CondVar wake_;
  std::multimap<SteadyTime, Task> tasks_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::test
