// One simulation run of a cluster: a file system spans several replicated copysets, and clients run
// transactions across them while random faults are injected.
#pragma once

#include <cstdint>
#include <string>

#include "test/sim/cluster.h"

namespace curvefs::sim {

struct ClusterOptions {
  uint64_t seed = 1;
  bool moves = false;  // The workload mostly moves directories into each other.
  bool mds = false;    // MDS instances create and repair the copysets, and one machine fails permanently.
  bool grows = false;  // With `mds`: the file system outgrows its copysets during the faults.
  ClusterBug bug = ClusterBug::kNone;
  bool trace = false;
};

struct ClusterResult {
  std::string failure;  // Empty if all checks passed.
  uint64_t trace_hash = 0;
  EventCounts counts;
};

ClusterResult RunSeed(const ClusterOptions& options);

}  // namespace curvefs::sim
