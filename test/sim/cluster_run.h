// A life of a cluster by one seed: a file system in several replicated copysets, clients whose operations are
// transactions between them, and everything that can go wrong.
#pragma once

#include <cstdint>
#include <string>

#include "test/sim/cluster.h"

namespace curvefs::sim {

struct ClusterOptions {
  uint64_t seed = 1;
  bool moves = false;  // directories that move into one another, hardly anything else
  bool mds = false;    // MDS make the copysets and look after them, and a machine is lost for good
  ClusterCanary canary = ClusterCanary::kNone;
  bool trace = false;
};

struct ClusterResult {
  std::string failure;  // empty: all is well
  uint64_t trace_hash = 0;
  Tally tally;
};

ClusterResult RunSeed(const ClusterOptions& options);

}  // namespace curvefs::sim
