// Collects the state of a cluster's servers, and evaluates the cluster's health from it.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "admin/cluster.h"
#include "base/status.h"
#include "client/mds/mds_client.h"
#include "proto/copyset.pb.h"
#include "proto/mds.pb.h"
#include "proto/topology.pb.h"

namespace curvefs::admin {

struct ClusterReport {
  std::vector<client::MdsProbe> mds;
  // These three come from the MDS leader, and are empty if there is none.
  proto::ListTopologyResponse topology;
  proto::ListCopysetResponse copysets;
  proto::ListFsInfoResponse file_systems;
  // The replicas that each metaserver reported, by metaserver ID.
  std::map<uint32_t, Result<proto::ListCopysetsResponse>> metaservers;
};

// Queries every MDS and every metaserver. Waits for an MDS leader until the cluster's timeout, and returns a
// partial report if there is none. Fails if no MDS is reachable.
Result<ClusterReport> CollectClusterReport(Cluster& cluster);

struct Health {
  enum Level {
    kHealthy,
    kDegraded,  // The cluster serves requests, but a server or a replica is missing.
    kBroken,    // The MDS or a copyset has no leader.
  };
  Level level = kHealthy;
  std::vector<std::string> problems;  // The most severe first.
  std::string leader;                 // The address of the MDS leader, or empty.
  uint32_t metaservers_up = 0;
  uint32_t copysets_with_leader = 0;
  uint32_t copysets_fully_replicated = 0;  // Those with a leader, at least three voters and no replica down.
};
const char* LevelName(Health::Level level);

// A pure function.
Health EvaluateHealth(const ClusterReport& report);

}  // namespace curvefs::admin
