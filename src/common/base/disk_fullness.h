// The rule by which the MDS places replicas and `curvefs status` warns. deploy/monitoring/alerts.yml repeats
// it.
#pragma once

#include <algorithm>
#include <cstdint>

namespace curvefs {

// Returns true if a metaserver's disk has too little space for new replicas, and false if its size is unknown
// (0).
constexpr bool IsDiskNearlyFull(uint64_t total_bytes, uint64_t free_bytes) {
  constexpr uint64_t kAmpleBytes = uint64_t{16} << 30;  // Several full copysets, however large the disk is.
  return free_bytes < std::min(total_bytes / 10, kAmpleBytes);
}

}  // namespace curvefs
