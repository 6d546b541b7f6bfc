// Builds the routing table of a file system from the MDS's replies.
#pragma once

#include <cstdint>
#include <map>
#include <vector>

#include "client/meta/mds/mds_client.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "common/net/hello.h"
#include "meta/proto/topology.pb.h"

namespace curvefs::client {

// The copyset that holds a partition, and the addresses of its replicas.
struct CopysetRoute {
  uint64_t copyset = 0;
  PartitionId partition;
  std::vector<net::Address> servers;
  friend bool operator==(const CopysetRoute&, const CopysetRoute&) = default;
};

// The routing table of a file system.
struct Routes {
  struct Partition {
    PartitionId id;
    uint64_t copyset = 0;
    bool grows = false;    // The partition accepts new inodes.
    bool crowded = false;  // It has more than its share of the records or of the load.
  };
  std::vector<Partition> partitions;  // Always includes partition 0.
  std::map<uint64_t, std::vector<net::Address>> copysets;
  uint64_t hash_seed = 0;  // Determines the order of directory entries. The same in all partitions.
};
// Builds the routing table. It omits partitions, other than partition 0, that their copyset has not formatted
// yet. A replica's address is the current one of its metaserver, or if the topology lacks that metaserver,
// the one recorded when the replica was created. Returns kNotFound if partition 0 or a copyset is missing,
// and kUnavailable if a copyset has no usable address.
Result<Routes> RoutesOf(const proto::ListPartitionResponse& partitions,
                        const proto::ListTopologyResponse& topology);
// Fetches the partitions and the topology from the MDS, and calls RoutesOf().
Result<Routes> FindRoutes(MdsClient& mds, uint32_t fs);

// Returns the route of partition 0, which holds the root.
Result<CopysetRoute> FindRoot(MdsClient& mds, uint32_t fs, InodeId inode = kRootInode);

}  // namespace curvefs::client
