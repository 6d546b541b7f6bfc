#include "test/integration/raft/faults.h"

namespace curvefs::sim {

void InjectFault(World& world, uint64_t kind, GroupId group, size_t machine, size_t other) {
  Random& random = world.random();
  WorldOptions& options = world.options();
  switch (kind) {
    case 0:
    case 1:
      return world.CrashFor(machine, random.Between(10 * kMillisecond, 2 * kSecond));
    case 2: {  // A power failure of all machines.
      if (!random.Percent(30)) return;
      for (size_t i = 0; i < options.machines; ++i)
        world.CrashFor(i, random.Between(10 * kMillisecond, kSecond));
      return;
    }
    case 3:
      if (machine != other) world.Cut(machine, other, true);
      return;
    case 4:
      return world.Isolate(machine, true);
    case 5:
    case 6:
      return world.HealNetwork();
    case 7: {
      options.loss_percent = random.Percent(50) ? 0 : static_cast<double>(random.Below(20));
      options.duplicate_percent = random.Percent(50) ? 0 : static_cast<double>(random.Below(30));
      options.late_percent = random.Percent(50) ? 0 : static_cast<double>(random.Below(20));
      return;
    }
    case 8: {
      options.slow_sync_percent = random.Percent(50) ? 0 : static_cast<double>(random.Below(20));
      options.failed_sync_percent = random.Percent(70) ? 0 : static_cast<double>(random.Below(10));
      return;
    }
    case 9:
      if (const int leader = world.leader(group); leader >= 0) {
        (void)world.replica(group, static_cast<size_t>(leader))
            ->TransferLeadership(world.replica_on(group, machine));
      }
      return;
    default:
      if (raft::Group* replica = world.replica(group, machine)) replica->CheckpointNow();
      return;
  }
}

}  // namespace curvefs::sim
