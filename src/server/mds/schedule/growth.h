// Decides when a file system gets more copysets, and which of them mounts should avoid. See
// docs/design/metadata.md. The functions are pure.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

namespace curvefs::mds {

// A copyset whose partitions accept new directories.
struct OpenCopyset {
  uint64_t records = 0;
  // The mean number of mutations in progress, in the less busy of the last two heartbeat intervals. It is 0
  // if too few clients cause them, because more copysets would not help.
  double load = 0;
  bool crowded = false;      // The last decision.
  bool unavailable = false;  // It has had no leader for a while. It then counts as crowded.
};

struct GrowthPlan {
  size_t copysets = 0;        // The desired number of open copysets. Never less than the current one.
  std::vector<bool> crowded;  // For each of the current ones.
};

// `metaservers` is the number that can receive replicas. A copyset is full at `full_records`.
GrowthPlan PlanGrowth(std::span<const OpenCopyset> copysets, size_t metaservers, uint64_t full_records);

// Returns true if a file system must stop creating directories in a shared copyset. `tenant` describes its
// part of the copyset, and `max_records` is its share of a full one.
bool OutgrowsSharedCopyset(const OpenCopyset& tenant, uint64_t max_records);

}  // namespace curvefs::mds
