#include "client/meta/mds/mds_routes.h"

#include <algorithm>
#include <map>
#include <string>
#include <utility>

#include "common/base/format.h"

namespace curvefs::client {

Result<Routes> RoutesOf(const proto::ListPartitionResponse& partitions,
                        const proto::ListTopologyResponse& topology) {
  std::map<uint32_t, std::string> addresses;
  for (const auto& metaserver : topology.metaserver())
    addresses[metaserver.metaserver_id()] = metaserver.address();
  Routes routes;
  std::map<uint64_t, uint64_t> seeds;
  for (const auto& copyset : partitions.copyset()) {
    auto& servers = routes.copysets[copyset.copyset_id()];
    seeds[copyset.copyset_id()] = copyset.hash_seed();
    for (const auto& peer : copyset.peer()) {
      // The low 32 bits of a replica id are the metaserver id (copyset.proto).
      const auto known = addresses.find(static_cast<uint32_t>(peer.replica_id()));
      auto address = net::ParseAddress(known == addresses.end() ? peer.address() : known->second);
      if (address) servers.push_back(*std::move(address));
    }
  }
  bool root = false;
  for (const auto& p : partitions.partition()) {
    if (p.partition_id() != 0 && !p.formatted()) continue;
    const auto copyset = routes.copysets.find(p.copyset_id());
    if (copyset == routes.copysets.end())
      return Fail(Code::kNotFound, fmt::format("the MDS has no record of copyset {}", p.copyset_id()));
    if (copyset->second.empty())
      return Fail(Code::kUnavailable,
                  fmt::format("the MDS has no address for any replica of copyset {}", p.copyset_id()));
    routes.partitions.push_back({.id = PartitionId(p.partition_id()),
                                 .copyset = p.copyset_id(),
                                 .grows = p.state() == proto::PARTITION_READ_WRITE,
                                 .crowded = p.crowded()});
    if (p.partition_id() == 0) routes.hash_seed = seeds[p.copyset_id()];
    root |= p.partition_id() == 0;
  }
  if (!root) return Fail(Code::kNotFound, "the MDS lists no root partition for the file system");
  return routes;
}

Result<Routes> FindRoutes(MdsClient& mds, uint32_t fs) {
  proto::ListPartitionRequest request;
  request.set_fs_id(fs);
  ASSIGN_OR_RETURN(const auto partitions,
                   mds.Call<proto::ListPartitionResponse>("TopologyService/ListPartition", request));
  ASSIGN_OR_RETURN(const auto topology, mds.Call<proto::ListTopologyResponse>("TopologyService/ListTopology",
                                                                              proto::ListTopologyRequest()));
  return RoutesOf(partitions, topology);
}

Result<CopysetRoute> FindRoot(MdsClient& mds, uint32_t fs, InodeId inode) {
  ASSIGN_OR_RETURN(Routes routes, FindRoutes(mds, fs));
  const auto root = std::ranges::find(routes.partitions, PartitionOf(inode), &Routes::Partition::id);
  if (root == routes.partitions.end())
    return Fail(Code::kUnavailable, "the partition of the root directory is not ready");
  return CopysetRoute{.copyset = root->copyset, .servers = std::move(routes.copysets[root->copyset])};
}

}  // namespace curvefs::client
