// One simulation run of a few Raft groups: clients read and write while random faults are injected.
#pragma once

#include <cstdint>
#include <string>

#include "server/raft/group.h"
#include "test/integration/raft/world.h"

namespace curvefs::sim {

struct RunOptions {
  uint64_t seed = 1;
  bool change_members = false;
  bool copyset = false;  // Replicate a real ReplicatedCopyset instead of a RegisterMachine.
  bool syncs_are_noops = false;
  bool lease = false;               // Enable the leader lease.
  bool cut_leaders = false;         // Instead of random faults, isolate one leader after another.
  bool frequent_elections = false;  // Instead of random faults, crash replicas during elections.
  bool quiesce = true;              // Enable quiescence, and add idle periods that trigger it.
  bool trace = false;
};

struct RunResult {
  std::string failure;  // Empty if all checks passed.
  uint64_t trace_hash = 0, events = 0, acknowledged = 0, reads = 0, crashes = 0, checkpoints = 0, changes = 0;
  uint64_t quiescent = 0;  // Ticks that replicas skipped while faults were enabled.
  Time end = 0;
};

RunResult RunSeed(const RunOptions& options);

}  // namespace curvefs::sim
