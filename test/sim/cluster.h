// The state that the parts of a simulated cluster share. See cluster_run.h.
#pragma once

#include <cstdint>
#include <iterator>
#include <map>
#include <set>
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
  // The size of a file system that does not grow. Two partitions share a copyset.
  static constexpr uint32_t kCopysets = 3, kPartitions = 4;

  GroupId RandomCopyset() {
    return std::next(routes.begin(), static_cast<ptrdiff_t>(world.random().Below(routes.size())))->second;
  }

  World world;
  ClusterBug bug = ClusterBug::kNone;
  bool grows = false;  // The file system starts with one partition, and the MDS adds more.
  bool faults_enabled = false;
  std::map<PartitionId, GroupId> routes;  // Only formatted partitions.
  std::set<GroupId> created{};            // The copysets of which the MDS has created a replica.
  EventCounts counts;
};

}  // namespace curvefs::sim
