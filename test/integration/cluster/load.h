// A closed-loop load generator that keeps `outstanding` creates or reads in flight.
#pragma once

#include <cstdint>
#include <vector>

#include "test/integration/cluster/cluster.h"

namespace curvefs::cluster {

struct LoadResult {
  uint64_t done = 0;
  double seconds = 0;
  std::vector<uint32_t> micros;  // The latency of each request, sorted.
  double longest_gap = 0;        // The longest time without a reply, in seconds.
  double rate() const { return static_cast<double>(done) / seconds; }
  uint32_t At(double part) const;  // The latency at a quantile between 0 and 1.
};

enum class LoadKind { kCreate, kRead };

// Runs for `duration` on the copysets 1 to `copysets`. Files are created in the root directory.
LoadResult RunLoad(Cluster& cluster, LoadKind kind, size_t copysets, size_t outstanding, Duration duration);

}  // namespace curvefs::cluster
