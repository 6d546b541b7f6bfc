// A simulation run in which real mounts use one copyset of three replicas, under random faults.
#pragma once

#include <cstdint>
#include <map>
#include <string>

#include "client/cluster/delegation/delegations.h"
#include "server/metaserver/delegation/delegation_table.h"
#include "test/sim/world.h"

namespace curvefs::sim {

struct MountRunOptions {
  uint64_t seed = 1;
  bool trace = false;
  Time duration = 20 * kSecond;
  size_t threads = 1;  // The threads that use each mount. Must be 1 with `kills` or `silences`.

  bool lossy = false;          // Connections break, and lose requests and replies.
  bool server_faults = false;  // The leader crashes, is isolated, or transfers the leadership.
  bool kills = false;          // Mounts are killed, and new ones replace them.
  bool silences = false;       // Mounts are frozen or isolated, sometimes for long enough to be fenced.

  InjectedBug<client::DelegationBug> client_bug{};
  InjectedBug<metaserver::DelegationTable::Bug> server_bug{};
  bool grants_keep_read_leases = false;  // See ClientNetwork::Options.
};

struct MountRunResult {
  std::string failure;  // The first violation, or empty.
  uint64_t trace_hash = 0;
  std::map<std::string, uint64_t> counters;  // What happened during the run, such as "recalls".
};

MountRunResult RunSeed(const MountRunOptions& options);

}  // namespace curvefs::sim
