// The internals of AsioLoop and socket helpers, for use within src/common/net. Public headers must not
// include asio.
#pragma once

#include <asio.hpp>
#include <atomic>
#include <deque>
#include <functional>
#include <map>
#include <thread>
#include <unordered_map>
#include <utility>
#include <vector>

#include "common/base/mutex.h"
#include "common/base/status.h"
#include "common/net/asio_loop.h"

namespace curvefs::net {

struct AsioLoop::Core {
  using WorkGuard = asio::executor_work_guard<asio::io_context::executor_type>;

  asio::io_context io{1};
  WorkGuard work{asio::make_work_guard(io)};
  std::atomic<std::thread::id> runner{};

  // State shared between threads. Tasks without a delay run in FIFO order and bypass the timer map.
  Mutex mu;  // A leaf lock.
  std::vector<std::pair<SteadyTime, Task>> posted CURVEFS_GUARDED_BY(mu);
  std::vector<std::pair<SteadyTime, Task>> delayed CURVEFS_GUARDED_BY(mu);
  bool sleeping CURVEFS_GUARDED_BY(mu) = false;    // Posting a task must wake the loop.
  bool unattended CURVEFS_GUARDED_BY(mu) = false;  // Posting a task must call `wake_standby`.
  std::function<void()> wake_standby;              // See blocking_client.cc. It runs under `mu`.
  bool stop CURVEFS_GUARDED_BY(mu) = false;
  bool destroyed CURVEFS_GUARDED_BY(mu) = false;  // New tasks are dropped.

  // State that belongs to the loop thread.
  std::multimap<SteadyTime, Task> timers;
  struct Hook {
    const void* owner;
    std::function<void()> run;
  };
  std::vector<std::shared_ptr<Hook>> hooks;
  std::vector<Task> round_end_tasks;
  // For each socket owner, a function that closes its socket when the loop is destroyed.
  std::unordered_map<const void*, std::function<void()>> sockets;

  // Returns true if the caller is the loop thread or the loop is not running.
  bool IsOnLoop() const {
    const std::thread::id id = runner.load(std::memory_order_relaxed);
    return id == std::thread::id() || id == std::this_thread::get_id();
  }
  void After(SteadyTime due, bool later, Task task);
  void Wake();
  void RunRound();  // Runs due tasks, then hooks, then end-of-round tasks.
  void RunTasks();
  void RunRoundEndTasks();
  // Sleeps until a handler has run, a task is posted or due, or `until`. Returns false if it did not sleep.
  bool Sleep(SteadyTime until);
};

// Returns the peer's "host:port", or an empty string if the socket is no longer connected.
std::string RemoteAddress(const asio::ip::tcp::socket& socket);

// Binds `acceptor` and listens. An empty host means all interfaces, and port 0 means any free port. Returns
// the bound port, or kUnavailable.
Result<uint16_t> Listen(asio::ip::tcp::acceptor& acceptor, const std::string& host, uint16_t port);

// Converts a network error to kUnavailable, with `what` as the prefix of the message.
Status FromAsio(const asio::error_code& error, const std::string& what);

}  // namespace curvefs::net
