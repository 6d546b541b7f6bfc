#include "test/sim/client/process.h"

#include <algorithm>
#include <utility>

namespace curvefs::sim {
namespace {

constexpr Time kMaxWakeupDelay = 100;
constexpr Duration kUptimeAtStart = std::chrono::hours(1);

}  // namespace

Process::Process(World& world, double clock_rate)
    : world_(world), clock_rate_(clock_rate), random_(world.random().Next()) {}

Process::~Process() {
  CURVEFS_CHECK(std::ranges::all_of(tasks_, &Task::exited));
  if (main_.joinable()) main_.join();
}

void Process::Start(std::function<void()> main) {
  CURVEFS_CHECK(tasks_.empty());
  main_ = Spawn(std::move(main));
}

void Process::SetFrozen(bool frozen) {
  frozen_ = frozen;
  for (Task* task : std::exchange(overdue_, {})) ResumeAfter(*task, 0);
}

Timestamp Process::Wall() const {
  return {(kWallClockStart + std::chrono::microseconds(static_cast<int64_t>(world_.now()))).count()};
}

SteadyTime Process::Steady() const {
  const double elapsed_ns = static_cast<double>(world_.now()) * 1000 * clock_rate_;
  return SteadyTime(kUptimeAtStart + Duration(static_cast<int64_t>(elapsed_ns)));
}

void Process::ResumeAfter(Task& task, Time delay) {
  world_.At(delay + random_.Between(1, kMaxWakeupDelay), [this, &task, resumptions = task.resumptions] {
    if (task.resumptions != resumptions) return;
    if (frozen_) return overdue_.push_back(&task);
    ++task.resumptions;
    task.event = nullptr;
    running_ = &task;
    task.baton.Pass();
    world_baton_.Take();
    running_ = nullptr;
  });
}

bool Process::Wait(const void* event, SteadyTime deadline) {
  CURVEFS_CHECK(running_ != nullptr);
  Task& task = *running_;
  task.event = event;
  task.notified = false;
  if (deadline != SteadyTime::max()) {
    const Duration left = std::max(deadline, Steady()) - Steady();
    ResumeAfter(task, static_cast<Time>(static_cast<double>(left.count()) / 1000 / clock_rate_) + 1);
  }
  world_baton_.Pass();
  task.baton.Take();
  return task.notified;
}

void Process::Notify(const void* event) {
  for (Task& task : tasks_) {
    if (task.event == event && !std::exchange(task.notified, true)) ResumeAfter(task, 0);
  }
}

std::thread Process::Spawn(std::function<void()> body) {
  Task& task = tasks_.emplace_back();
  std::thread thread([this, &task, body = std::move(body)]() mutable {
    task.baton.Take();
    SetCurrent(this);
    body();
    body = nullptr;  // The destructors of its captures must also run under the scheduler.
    SetCurrent(nullptr);
    task.exited = true;
    Notify(&task);
    world_baton_.Pass();
  });
  task.id = thread.get_id();
  ResumeAfter(task, 0);
  return thread;
}

// The operating system reuses the id of a joined thread, so only a live thread can match.
void Process::AwaitExit(std::thread::id thread) {
  for (Task& task : tasks_) {
    while (task.id == thread && !task.exited) Wait(&task, SteadyTime::max());
  }
}

}  // namespace curvefs::sim
