// What the parts of a simulated cluster share (cluster_run.h).
#pragma once

#include <cstdint>
#include <map>
#include <string>

#include "test/sim/world.h"

namespace curvefs::sim {

// What is broken on purpose.
enum class ClusterCanary {
  kNone,
  kNoResolve,     // who meets an old lock gives its transaction up without asking the coordinator
  kNewSequence,   // what is sent again is another request
  kNoRenameLock,  // directories move without it
  kNeverOffline,  // the MDS waits for a silent metaserver for ever
  kWrongZones,    // metaservers say that each is in a zone of its own
  kLearnersVote,  // heartbeats say so
};

// How often what has happened, by its name.
using Tally = std::map<std::string, uint64_t>;

struct Cluster {
  static constexpr uint32_t kCopysets = 3, kPartitions = 4;  // so two partitions share a copyset

  World world;
  ClusterCanary canary = ClusterCanary::kNone;
  bool troubles = false;
  std::map<PartitionId, GroupId> routes;  // of those that are formatted
  Tally tally;
};

}  // namespace curvefs::sim
