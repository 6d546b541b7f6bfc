// The state that the parts of a simulated cluster share. See cluster_run.h.
#pragma once

#include <cstdint>
#include <map>
#include <string>

#include "test/sim/world.h"

namespace curvefs::sim {

// Bugs in the simulated clients and metaservers, which the checkers must detect. Production code is not
// affected.
enum class ClusterBug {
  kNone,
  kNoResolve,     // A client aborts the transaction behind an old lock without asking its coordinator.
  kNewSequence,   // A retry gets a new sequence number.
  kNoRenameLock,  // Directories are moved without the rename lock.
  kNeverOffline,  // The MDS never declares a silent metaserver offline.
  kWrongZones,    // Each metaserver claims to be in a zone of its own.
  kLearnersVote,  // Heartbeats report learners as voters.
};

// The number of times that each named event occurred.
using EventCounts = std::map<std::string, uint64_t>;

struct Cluster {
  static constexpr uint32_t kCopysets = 3, kPartitions = 4;  // Two partitions share a copyset.

  World world;
  ClusterBug bug = ClusterBug::kNone;
  bool faults_enabled = false;
  std::map<PartitionId, GroupId> routes;  // Only formatted partitions.
  EventCounts counts;
};

}  // namespace curvefs::sim
