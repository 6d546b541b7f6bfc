#include "test/sim/system/host.h"

#include "common/base/format.h"

namespace curvefs::sim {

Host::Host(const std::string& name) : machine(os::AddMachine(name)) {
  machine.disk = &disk;
  // Two clocks then differ by less than the 5 % that leases tolerate.
  if (scenario().Enables("clock_drift", 2))
    machine.clock_rate = 0.98 + static_cast<double>(os::Below(400)) / 1e4;
  machine.wall_clock_error = os::Between(1us, 100ms);
  disk.SetCapacity(kDiskBytes);
  disk.SetHook([this](test::SimDisk::Op op, const std::string&) {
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

void Host::AwaitStopRequest() {
  while (!std::exchange(stop_requested_, false)) os::Wait(&stop_requested_);
}

}  // namespace curvefs::sim
