// Process runs blocking code, such as a mount, in the virtual time of a World.
//
// Its threads are real, but only one thread of the entire simulation runs at a time. An event of the world
// resumes a thread, and waits until that thread blocks again. Each resumption has a small random delay, so
// the seed determines the order of the threads. Simulator code therefore needs no locks.
#pragma once

#include <semaphore.h>

#include <functional>
#include <list>
#include <thread>
#include <vector>

#include "common/base/scheduler.h"
#include "test/sim/world.h"

namespace curvefs::sim {

class Process final : public Scheduler, private Clock {
 public:
  // The wall clock of a process at the start of the simulation.
  static constexpr Duration kWallClockStart = std::chrono::hours(24 * 365 * 50);

  // `clock_rate` is the speed of the process's steady clock relative to true time.
  Process(World& world, double clock_rate);
  // Requires exited(). The world must not run afterwards.
  ~Process() override;

  // Starts the main thread, which must join all other threads before it returns.
  void Start(std::function<void()> main);
  bool exited() const { return tasks_.front().exited; }
  // A frozen process runs no thread, but its clock advances. Call it from outside the process.
  void SetFrozen(bool frozen);

  const Clock& clock() const override { return *this; }
  bool Wait(const void* event, SteadyTime deadline) override;
  // May also be called from outside the process.
  void Notify(const void* event) override;
  std::thread Spawn(std::function<void()> body) override;
  void AwaitExit(std::thread::id thread) override;

 private:
  class Baton {
   public:
    Baton() { sem_init(&semaphore_, 0, 0); }
    ~Baton() { sem_destroy(&semaphore_); }
    void Pass() { sem_post(&semaphore_); }
    void Take() {
      while (sem_wait(&semaphore_) != 0) continue;  // A signal has interrupted the wait.
    }

   private:
    sem_t semaphore_;
  };
  struct Task {
    Baton baton;
    std::thread::id id;
    const void* event = nullptr;  // What it waits for.
    uint64_t resumptions = 0;     // Identifies the current wait, so that outdated timers are ignored.
    bool notified = false, exited = false;
  };

  Timestamp Wall() const override;
  SteadyTime Steady() const override;
  void ResumeAfter(Task& task, Time delay);

  World& world_;
  const double clock_rate_;
  Random random_;
  std::list<Task> tasks_;  // The main thread is first.
  Task* running_ = nullptr;
  Baton world_baton_;
  bool frozen_ = false;
  std::vector<Task*> overdue_;  // These would have run while the process was frozen.
  std::thread main_;
};

}  // namespace curvefs::sim
