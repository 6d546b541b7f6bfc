#include "test/sim/system/host.h"

#include "common/base/format.h"

namespace curvefs::sim {

Host::Host(const std::string& name) : machine(os::AddMachine(name)) {
  machine.disk = &disk;
  // Leases tolerate a drift of 5 % in each clock.
  if (scenario().Enables("clock_drift", 2))
    machine.clock_rate = 0.95 + static_cast<double>(os::Below(1001)) / 1e4;
  machine.wall_clock_error = os::Between(1us, 100ms);
  disk.SetCapacity(kDiskBytes);
  disk.SetHook([this](test::SimDisk::Op op, const std::string& path) {
    if (path.starts_with("/cache/") && os::Now() < cache_hangs_until)
      os::Sleep(cache_hangs_until - os::Now());
    if (op != test::SimDisk::Op::kSync && op != test::SimDisk::Op::kSyncDir) return;
    os::Notify(&activity);
    os::Sleep(os::Between(100us, max_sync_time));
  });
}

void Host::Start() {
  using enum test::SimDisk::Keep;
  const auto unsynced = std::exchange(machine.powered, true)      ? kEverything
                        : scenario().Enables("no_torn_writes", 4) ? kNothing
                                                                  : kSome;
  stop_requested_ = false;
  process_ = new os::Process(machine, machine.name);
  process_->Spawn([this, unsynced] {
    disk.Crash(os::Below(UINT64_MAX), unsynced);
    if (before_start) std::exchange(before_start, nullptr)();
    os::Trace("starts");
    const Status status = Main();
    os::Trace(fmt::format("exits: {}", status));
    Kill(status.ok() ? 50ms : 2s);
  });
}

void Host::Kill(Duration downtime) {
  OnExit();
  if (!process_->alive()) return;
  os::After(downtime, [this] { Start(); });
  process_->Kill();
}

void Host::FailPower(Duration downtime) {
  machine.powered = false;
  ++machine.power_failures;
  Kill(downtime);
}

void Host::RequestStop() {
  stop_requested_ = true;
  os::Notify(&stop_requested_);
}

void Host::Erase(const std::string& path) {
  for (const std::string& name : disk.List(path).value_or(std::vector<std::string>()))
    Erase(path + "/" + name);
  if (disk.RemoveDir(path).ok() || disk.Remove(path).ok())
    (void)disk.SyncDir(path.substr(0, std::max<size_t>(path.rfind('/'), 1)));
}

void Host::AwaitStopRequest(const std::function<void()>& scrape) {
  while (!std::exchange(stop_requested_, false)) {
    if (!os::Wait(&stop_requested_, os::Now() + 1min) && scrape) scrape();
  }
}

}  // namespace curvefs::sim
