// Reads and changes the topology that the MDS records: pools contain zones, zones contain servers (machines),
// and servers run metaservers.
//
// A function that refers to an existing node accepts its name or its decimal ID. The name of a metaserver is
// its HOST:PORT. It returns kNotFound if there is no such node, and kInvalid if the name is ambiguous.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "common/base/status.h"
#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/topology.pb.h"
#include "tools/admin/cluster.h"

namespace curvefs::admin {

struct NodeSpec {
  std::string kind;  // "pool", "zone", "server" or "metaserver".
  std::string name;
  std::string parent;  // The node that contains it. Required, except for a pool.
  // Required for a metaserver: the address at which the MDS reaches it, and the UUID of its data directory.
  std::string grpc_address, uuid;
};

Result<proto::ListTopologyResponse> ListTopology(Cluster& cluster);

// Returns whether the pool, or any pool, has enough zones for three replicas. Otherwise a copyset has one
// voter.
bool ReplicatesMetadata(const proto::ListTopologyResponse& topology,
                        std::optional<uint32_t> pool = std::nullopt);

// Returns the ID of the node. If it exists already, it is left unchanged.
Result<uint32_t> CreateNode(Cluster& cluster, const NodeSpec& spec);

// Deletes a node, which must be empty, and returns its ID.
Result<uint32_t> DeleteNode(Cluster& cluster, const std::string& kind, const std::string& name);

// Retires a metaserver or returns it to service, and returns its ID. The MDS moves all replicas off a retired
// metaserver in the background. Warns if too few zones remain for that.
Result<uint32_t> SetMetaserverRetired(Cluster& cluster, const std::string& name, bool retired);

// Returns the health and load of each metaserver, according to its heartbeats.
Result<proto::ListMetaserversResponse> ListMetaservers(Cluster& cluster);

// Returns all copysets as the MDS records them.
Result<proto::ListCopysetResponse> ListCopysets(Cluster& cluster);

}  // namespace curvefs::admin
