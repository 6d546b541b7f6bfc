#include "common/base/deferred_task.h"

#include <absl/cleanup/cleanup.h>
#include <openssl/crypto.h>
#include <pthread.h>
#include <signal.h>
#include <unistd.h>

#include <system_error>
#include <thread>
#include <utility>
#include <vector>

#include "common/base/fork_guard.h"
#include "common/base/log.h"
#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs {

class DeferredTask::Pool {
 public:
  static std::shared_ptr<Pool> OfProcess();

  Pool() : timer_thread_(StartThread("cfs-timer", [this] { RunTimers(); })) {}

  ~Pool() {
    RelockableMutexLock lock(mu_);
    stop_ = true;
    timer_wake_.NotifyOne();
    for (const WorkerPtr& worker : idle_) worker->wake.NotifyOne();
    while (workers_ > 0) ended_.Wait(mu_);
    std::thread last = std::move(last_exited_);
    lock.Unlock();
    if (last.joinable()) last.join();
    timer_thread_.join();
  }

  void Schedule(DeferredTask& task, SteadyTime time, size_t max_runs) {
    RelockableMutexLock lock(mu_);
    task.due_ = std::min(task.due_.load(), time);
    task.max_runs_ = std::max(task.max_runs_, max_runs);
    Enqueue(task);
    const WorkerPtr worker = ClaimWorker();
    lock.Unlock();  // Otherwise the worker would wake up only to wait for the mutex.
    if (worker) worker->wake.NotifyOne();
  }

  void Stop(DeferredTask& task) {
    const MutexLock lock(mu_);
    task.stopped_ = true;
    Dequeue(task);
    while (task.runs_ > 0) ended_.Wait(mu_);
  }

 private:
  static constexpr Duration kIdleTimeout = std::chrono::seconds(3),
                            kStartRetryDelay = std::chrono::milliseconds(100);
  static constexpr size_t kMinReserve = 2, kMaxReserve = 16;

  struct Worker {
    CondVar wake;
    bool claimed = false;
    std::thread thread;
  };
  using WorkerPtr = std::shared_ptr<Worker>;

  static SteadyTime Now() { return Clock::System().Steady(); }

  // Throws std::system_error if the process has reached a limit.
  static std::thread StartThread(const char* name, std::function<void()> body) {
    sigset_t blocked, before;
    ::sigfillset(&blocked);
    for (const int signal : {SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP})
      ::sigdelset(&blocked, signal);
    ::pthread_sigmask(SIG_SETMASK, &blocked, &before);
    const absl::Cleanup restore = [&] { ::pthread_sigmask(SIG_SETMASK, &before, nullptr); };
    return std::thread([name, body = std::move(body)] {
      ::pthread_setname_np(::pthread_self(), name);
      body();
    });
  }

  void Dequeue(DeferredTask& task) CURVEFS_REQUIRES(mu_) {
    if (task.queue_ != nullptr) std::exchange(task.queue_, nullptr)->erase(task.position_);
  }

  void Enqueue(DeferredTask& task) CURVEFS_REQUIRES(mu_) {
    const SteadyTime due = task.due_;
    if (task.stopped_ || due == SteadyTime::max() || task.runs_ >= task.max_runs_ || task.queue_ == &ready_)
      return;
    Dequeue(task);
    const SteadyTime now = Now();
    task.queue_ = due <= now ? &ready_ : &timers_;
    task.position_ = task.queue_->emplace(std::max(due, now), &task);
    if (due > now) WakeTimerThreadAt(due);
  }

  void WakeTimerThreadAt(SteadyTime time) CURVEFS_REQUIRES(mu_) {
    if (time >= timer_wakes_at_) return;
    timer_wakes_at_ = time;
    timer_wake_.NotifyOne();
  }

  // Provides one more worker if the ready tasks need it. Returns the worker if the caller must notify it.
  WorkerPtr ClaimWorker() CURVEFS_REQUIRES(mu_) {
    if (ready_.size() <= searching_) return nullptr;
    if (!idle_.empty()) {
      WorkerPtr worker = std::move(idle_.back());
      idle_.pop_back();
      worker->claimed = true;
      ++searching_;
      return worker;
    }
    if (!StartWorker()) WakeTimerThreadAt(Now() + kStartRetryDelay);
    return nullptr;
  }

  bool StartWorker() CURVEFS_REQUIRES(mu_) {
    const auto worker = std::make_shared<Worker>();
    try {
      worker->thread = StartThread("cfs-pool", [this, worker] { RunWorker(worker); });
    } catch (const std::system_error& error) {
      LogWarning("failed to start a thread, so requests may wait; raise the limit on tasks",
                 {{"error", error.what()}});
      return false;
    }
    ++workers_;
    ++searching_;
    return true;
  }

  // At the limit on threads, FUSE workers could take all of them, and then wait for a flush that gets none.
  // Some workers are therefore started in advance, and a task that is already running may not take those.
  bool HasWorkerBeyondReserve() const CURVEFS_REQUIRES(mu_) {
    return idle_.size() + searching_ > std::min(kMinReserve + parallel_runs_, kMaxReserve);
  }

  // Returns false if the worker must exit.
  bool AwaitClaim(Worker& self) CURVEFS_REQUIRES(mu_) {
    for (SteadyTime until = Now() + kIdleTimeout; !self.claimed && !stop_;) {
      if (self.wake.WaitUntil(mu_, until)) continue;
      if (HasWorkerBeyondReserve()) break;
      until = idle_.size() > kMinReserve ? Now() + kIdleTimeout : SteadyTime::max();
    }
    return self.claimed;
  }

  void RunTimers() {
    const MutexLock lock(mu_);
    while (!stop_) {
      while (!timers_.empty() && timers_.begin()->first <= Now()) Enqueue(*timers_.begin()->second);
      timer_wakes_at_ = timers_.empty() ? SteadyTime::max() : timers_.begin()->first;
      for (size_t i = searching_; i < ready_.size(); ++i) {
        if (const WorkerPtr worker = ClaimWorker()) worker->wake.NotifyOne();
      }
      // A task that has run early leaves its time behind. The next one with the same delay then needs no
      // wake-up.
      while (!stop_ && Now() < timer_wakes_at_) timer_wake_.WaitUntil(mu_, timer_wakes_at_);
    }
  }

  void RunWorker(const WorkerPtr& self) {
    RelockableMutexLock lock(mu_);
    do {
      while (!ready_.empty()) RunTask(*ready_.begin()->second);
      --searching_;
      self->claimed = false;
      idle_.push_back(self);
    } while (AwaitClaim(*self));
    std::erase(idle_, self);
    std::thread previous = std::exchange(last_exited_, std::move(self->thread));
    --workers_;
    ended_.NotifyAll();
    lock.Unlock();
    if (previous.joinable()) previous.join();
    const ForkGuard guard;  // At the exit of the thread, OpenSSL would take a process-wide lock without it.
    ::OPENSSL_thread_stop();
  }

  void RunTask(DeferredTask& task) CURVEFS_REQUIRES(mu_) {
    CURVEFS_CHECK(searching_ > 0 && task.runs_ < task.max_runs_);
    Dequeue(task);
    while (task.runs_ > 0 && !HasWorkerBeyondReserve()) {
      if (StartWorker()) continue;
      task.due_ = Now() + kStartRetryDelay;
      return Enqueue(task);
    }
    task.due_ = SteadyTime::max();
    parallel_runs_ += task.runs_++ > 0;
    --searching_;
    mu_.Unlock();
    task.work_();
    mu_.Lock();
    ++searching_;
    parallel_runs_ -= --task.runs_ > 0;
    if (task.runs_ == 0 && task.stopped_) ended_.NotifyAll();
    Enqueue(task);
  }

  Mutex mu_;  // Only the log's lock is acquired after it.
  CondVar timer_wake_;
  CondVar ended_;  // Signals the end of a worker, or of the last run of a stopped task.
  Queue ready_ CURVEFS_GUARDED_BY(mu_), timers_ CURVEFS_GUARDED_BY(mu_);
  SteadyTime timer_wakes_at_ CURVEFS_GUARDED_BY(mu_){};
  std::vector<WorkerPtr> idle_ CURVEFS_GUARDED_BY(mu_);  // A stack, so that surplus workers time out.
  size_t workers_ CURVEFS_GUARDED_BY(mu_) = 0;
  size_t parallel_runs_ CURVEFS_GUARDED_BY(mu_) = 0;  // The runs in progress, without the first of each task.
  // The workers that are about to look at `ready_`. `ready_.size() <= searching_`, unless a thread has failed
  // to start.
  size_t searching_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::thread last_exited_ CURVEFS_GUARDED_BY(mu_);  // The next worker that exits joins it.
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::thread timer_thread_;
};

// The child of a fork has none of the threads, so it abandons the pool. The simulator runs many processes in
// one address space, so there is a list.
std::shared_ptr<DeferredTask::Pool> DeferredTask::Pool::OfProcess() {
  struct Slot {
    pid_t pid;
    Slot* next;
    Mutex mu{};
    std::weak_ptr<Pool> pool{};
  };
  static constinit std::atomic<Slot*> slots = nullptr;
  const pid_t pid = ::getpid();
  for (;;) {
    Slot* first = slots;
    for (Slot* slot = first; slot != nullptr; slot = slot->next) {
      if (slot->pid != pid) continue;
      const MutexLock lock(slot->mu);
      std::shared_ptr<Pool> pool = slot->pool.lock();
      if (!pool) slot->pool = pool = std::make_shared<Pool>();
      return pool;
    }
    // A descendant can get the pid of this process.
    if (first == nullptr) {
      ::pthread_atfork(nullptr, nullptr, [] {
        if (Slot* inherited = slots) inherited->pid = 0;
      });
    }
    auto added = std::make_unique<Slot>(pid, first);
    if (slots.compare_exchange_strong(first, added.get())) (void)added.release();
  }
}

DeferredTask::DeferredTask(Duration delay, std::function<void()> work, size_t max_runs)
    : pool_(Pool::OfProcess()), delay_(delay), work_(std::move(work)), max_runs_(max_runs) {}

// A run resets `due_` before it starts. If this thread sees an earlier time, a run is therefore still to
// come.
void DeferredTask::ScheduleAt(SteadyTime time) {
  if (time < due_.load()) pool_->Schedule(*this, time, 0);
}

void DeferredTask::RaiseMaxRuns(size_t max_runs) {
  pool_->Schedule(*this, SteadyTime::max(), max_runs);
}

void DeferredTask::Stop() {
  pool_->Stop(*this);
}

}  // namespace curvefs
