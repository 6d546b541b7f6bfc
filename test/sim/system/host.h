// Host is a simulated machine with a disk. It runs one service, and restarts it like systemd.
#pragma once

#include "test/sim/system/scenario.h"
#include "test/support/sim_disk.h"

namespace curvefs::sim {

class Host {
 public:
  static constexpr uint64_t kDiskBytes = uint64_t{100} << 30;

  explicit Host(const std::string& name);
  virtual ~Host() = default;

  void Start();
  // Each of these starts a new process after `downtime`, unless a start is pending.
  void Kill(Duration downtime);
  void FailPower(Duration downtime);
  // Asks the service to exit in an orderly way.
  void RequestStop();
  // Durably removes a file or a tree from the disk, if it exists.
  void Erase(const std::string& path);

  os::Process& process() { return *process_; }

  os::Machine& machine;
  test::SimDisk disk;
  Duration max_sync_time = 2ms;
  os::Time cache_hangs_until{};  // Calls below /cache block until then.
  // An event that is notified when the host begins a write, a rename or a sync of its disk.
  char activity = 0;
  std::function<void()> before_start;  // If set, it runs once, in the next process.

 protected:
  // Runs the service in a new process, which ends when this returns.
  virtual Status Main() = 0;
  // Runs when the process ends. It must not block.
  virtual void OnExit() {}
  // Meanwhile it calls `scrape`, unless that is null, as a monitoring system would.
  void AwaitStopRequest(const std::function<void()>& scrape = nullptr);

 private:
  os::Process* process_ = nullptr;
  bool stop_requested_ = false;
};

}  // namespace curvefs::sim
