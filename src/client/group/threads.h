// The threads of the servers and clients in this directory.
#pragma once

#include <atomic>
#include <deque>
#include <functional>
#include <vector>

#include "common/base/mutex.h"
#include "common/base/thread.h"
#include "common/net/asio_loop.h"

namespace curvefs::group {

// Runs an event loop for as long as the object exists. `name` has at most 15 characters.
class LoopThread {
 public:
  LoopThread(net::AsioLoop& loop, const char* name) : loop_(loop), thread_([&loop] { loop.Run(); }) {
    thread_.SetName(name);
  }
  ~LoopThread() {
    loop_.Post([this] { loop_.Stop(); });
    thread_.Join();
  }

 private:
  net::AsioLoop& loop_;
  Thread thread_;
};

// Runs blocking tasks in order of arrival, and starts threads as they are needed. Thread-safe.
class TaskPool {
 public:
  // `name` is a literal of at most 15 characters.
  TaskPool(size_t max_threads, const char* name) : max_threads_(max_threads), name_(name) {}
  // Drops the queued tasks, and cancels and awaits the running ones (common/base/cancellation.h).
  ~TaskPool();

  void Post(std::function<void()> task);

 private:
  void RunTasks();

  const size_t max_threads_;
  const char* const name_;
  std::atomic<bool> stop_ = false;
  Mutex mu_;  // A leaf in the lock order.
  CondVar work_;
  std::deque<std::function<void()>> tasks_ CURVEFS_GUARDED_BY(mu_);
  size_t idle_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::vector<Thread> threads_;  // Grows only under mu_.
};

}  // namespace curvefs::group
