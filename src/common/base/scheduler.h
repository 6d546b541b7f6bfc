// Scheduler lets a simulator control the time and the threads of blocking code, such as the client.
//
// Normally no scheduler is installed, and the operating system runs the threads. On a thread that has one,
// Clock::System(), Mutex, CondVar, Thread and SleepFor defer to it. The simulator (test/sim) runs one such
// thread at a time, so that a run depends only on its seed.
#pragma once

#include <functional>
#include <thread>
#include <utility>

#include "common/base/clock.h"

namespace curvefs {

class Scheduler {
 public:
  // The scheduler of the calling thread, or null.
  static Scheduler* Current() { return current_; }
  static void SetCurrent(Scheduler* scheduler) { current_ = scheduler; }

  virtual ~Scheduler() = default;
  virtual const Clock& clock() const = 0;
  // Suspends the calling thread until Notify(event) or until `deadline`. Returns false at the deadline.
  virtual bool Wait(const void* event, SteadyTime deadline) = 0;
  // Makes all threads that wait for `event` runnable. Does not suspend the caller.
  virtual void Notify(const void* event) = 0;
  // Starts a thread that has this scheduler.
  virtual std::thread Spawn(std::function<void()> body) = 0;
  // Suspends the calling thread until the body of a spawned thread has returned.
  virtual void AwaitExit(std::thread::id thread) = 0;

 private:
  static constinit inline thread_local Scheduler* current_ = nullptr;
};

// A std::thread that inherits the scheduler of its creator. It must be joined before it is destroyed.
class Thread {
 public:
  Thread() = default;
  explicit Thread(std::function<void()> body)
      : thread_(Scheduler::Current() != nullptr ? Scheduler::Current()->Spawn(std::move(body))
                                                : std::thread(std::move(body))) {}

  // Waits for the thread to exit. Does nothing if it was never started or is already joined.
  void Join() {
    if (!thread_.joinable()) return;
    if (Scheduler::Current() != nullptr) Scheduler::Current()->AwaitExit(thread_.get_id());
    thread_.join();
  }
  // Names a running thread for debuggers and profilers. `name` has at most 15 characters.
  void SetName(const char* name) { pthread_setname_np(thread_.native_handle(), name); }

 private:
  std::thread thread_;
};

// Blocks the calling thread for `time`.
inline void SleepFor(Duration time) {
  Scheduler* scheduler = Scheduler::Current();
  if (scheduler == nullptr) return std::this_thread::sleep_for(time);
  scheduler->Wait(&time, scheduler->clock().Steady() + time);
}

}  // namespace curvefs
