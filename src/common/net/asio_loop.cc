#include "common/net/asio_loop.h"

#include <algorithm>

#include "common/base/format.h"
#include "common/net/asio_core.h"

namespace curvefs::net {
namespace {

// Bounds each sleep, so that the deadline passed to asio is finite.
constexpr Duration kLongestSleep = std::chrono::seconds(60);
// The number of socket handlers per round, limited so that tasks and timers do not starve.
constexpr int kMaxHandlersPerRound = 256;

// Returns true if it has run a handler.
bool Poll(asio::io_context& io) {
  int handlers = 0;
  while (handlers < kMaxHandlersPerRound && io.poll_one() > 0) ++handlers;
  return handlers > 0;
}

}  // namespace

Status FromAsio(const asio::error_code& error, const std::string& what) {
  const bool ended = error == asio::error::eof || error == asio::error::connection_reset;
  return {Code::kUnavailable,
          fmt::format("{}: {}", what, ended ? "connection closed by peer" : error.message())};
}

// ---- Core

void AsioLoop::Core::Wake() {
  asio::post(io, [] {});
}

void AsioLoop::Core::After(SteadyTime due, bool later, Task task) {
  bool wake = false;
  {
    MutexLock lock(mu);
    if (destroyed) return;
    (later ? delayed : posted).emplace_back(due, std::move(task));
    if (std::exchange(unattended, false)) wake_standby();
    wake = std::exchange(sleeping, false);
  }
  if (wake) Wake();
}

// Runs posted tasks and expired timers in order of their due times.
void AsioLoop::Core::RunTasks() {
  std::vector<std::pair<SteadyTime, Task>> tasks, later;
  {
    MutexLock lock(mu);
    tasks.swap(posted);
    later.swap(delayed);
  }
  for (auto& [due, task] : later) timers.emplace(due, std::move(task));
  if (tasks.empty() && timers.empty()) return;
  const SteadyTime now = Clock::System().Steady();
  auto run_timers = [&](SteadyTime until) {
    while (!timers.empty() && timers.begin()->first <= until) {
      Task task = std::move(timers.begin()->second);
      timers.erase(timers.begin());
      task();
    }
  };
  for (auto& [due, task] : tasks) {
    run_timers(std::min(due, now));
    task();
    task = nullptr;  // Release its captures before the next task runs.
  }
  run_timers(now);
}

void AsioLoop::Core::RunRoundEndTasks() {
  while (!round_end_tasks.empty()) {
    for (Task& end : std::exchange(round_end_tasks, {})) end();
  }
}

void AsioLoop::Core::RunRound() {
  RunTasks();
  for (size_t i = 0; i < hooks.size(); ++i) {
    std::shared_ptr<Hook> hook = hooks[i];  // A copy, because the hook may remove itself.
    hook->run();
  }
  RunRoundEndTasks();
}

bool AsioLoop::Core::Sleep(SteadyTime until) {
  if (!round_end_tasks.empty()) return false;  // Queued by the condition of RunUntil.
  {
    MutexLock lock(mu);
    if (!posted.empty() || !delayed.empty() || stop) return false;
    sleeping = true;
  }
  const SteadyTime now = Clock::System().Steady();
  until = std::min(until, now + kLongestSleep);
  if (!timers.empty()) until = std::min(until, timers.begin()->first);
  bool slept = until > now;
  if (slept) io.run_one_until(until);
  MutexLock lock(mu);
  sleeping = false;
  return slept;
}

// ---- AsioLoop

AsioLoop::AsioLoop() : core_(std::make_shared<Core>()) {}

AsioLoop::~AsioLoop() {
  CURVEFS_CHECK(core_->runner.load() == std::thread::id());
  for (auto& [owner, end] : std::exchange(core_->sockets, {})) end();
  {
    MutexLock lock(core_->mu);
    core_->destroyed = true;
  }
  // Pending handlers own connections, which own the core. Run them to break the reference cycle.
  core_->work.reset();
  core_->hooks.clear();
  while (core_->io.poll() > 0) {
  }
  core_->round_end_tasks.clear();
  core_->timers.clear();
  MutexLock lock(core_->mu);
  core_->posted.clear();
  core_->delayed.clear();
}

void AsioLoop::After(Duration delay, Task task) {
  const bool later = delay > Duration::zero();
  core_->After(clock().Steady() + (later ? delay : Duration::zero()), later, std::move(task));
}

void AsioLoop::Run() {
  CURVEFS_CHECK(core_->runner.exchange(std::this_thread::get_id()) == std::thread::id());
  for (;;) {
    core_->RunRound();
    {
      MutexLock lock(core_->mu);
      if (std::exchange(core_->stop, false)) break;
    }
    core_->Sleep(SteadyTime::max());
    Poll(core_->io);
  }
  core_->runner = std::thread::id();
}

void AsioLoop::Stop() {
  bool wake = false;
  {
    MutexLock lock(core_->mu);
    core_->stop = true;
    wake = std::exchange(core_->sleeping, false);
  }
  if (wake) core_->Wake();
}

bool AsioLoop::RunUntil(const std::function<bool()>& done, Duration limit) {
  CURVEFS_CHECK(core_->runner.exchange(std::this_thread::get_id()) == std::thread::id());
  const SteadyTime end = clock().Steady() + limit;
  bool holds = false;
  for (;;) {
    core_->RunRound();
    if ((holds = done()) || clock().Steady() >= end) break;
    // Flush what the waking handler queued, or it would stay unsent until the loop runs again.
    if (core_->Sleep(end) && done()) {
      core_->RunRoundEndTasks();
      holds = true;
      break;
    }
    Poll(core_->io);
  }
  core_->runner = std::thread::id();
  return holds;
}

bool AsioLoop::RunReady() {
  constexpr int kMaxRounds = 4;
  CURVEFS_CHECK(core_->runner.exchange(std::this_thread::get_id()) == std::thread::id());
  bool drained = false;
  for (int round = 0; round < kMaxRounds && !drained; ++round) {
    core_->RunRound();
    drained = !Poll(core_->io);
  }
  core_->runner = std::thread::id();
  return drained;
}

bool AsioLoop::InLoop() const {
  return core_->runner.load(std::memory_order_relaxed) == std::this_thread::get_id();
}

void AsioLoop::AddHook(const void* owner, std::function<void()> hook) {
  core_->hooks.push_back(std::make_shared<Core::Hook>(Core::Hook{.owner = owner, .run = std::move(hook)}));
}

void AsioLoop::RemoveHook(const void* owner) {
  std::erase_if(core_->hooks, [&](const auto& hook) { return hook->owner == owner; });
}

void AsioLoop::AtRoundEnd(Task task) {
  core_->round_end_tasks.push_back(std::move(task));
}

}  // namespace curvefs::net
