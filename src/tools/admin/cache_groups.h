// Summarizes the cache groups of a cluster from the reports of its mounts.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "tools/admin/report.h"

namespace curvefs::admin {

// A cache group, as its clients report it. All text is printable.
struct CacheGroupInfo {
  struct Member {
    std::string address, location;
    uint64_t capacity_bytes = 0, cached_bytes = 0, served_bytes = 0;
    std::string fault;  // Empty if it is healthy.
    uint64_t damaged_objects = 0;
  };
  std::string fs, name;
  std::vector<Member> members;
  uint64_t clients = 0, hits = 0, misses = 0;  // These include the members.
  std::string error;                           // Set if the MDS rejects one of the clients.
};
std::vector<CacheGroupInfo> ListCacheGroups(const ClusterReport& report);

}  // namespace curvefs::admin
