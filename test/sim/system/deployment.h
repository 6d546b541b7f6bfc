// Deployment is the servers of a run and their file system. A standalone file system has no servers.
#pragma once

#include "test/sim/system/host.h"
#include "tools/admin/cluster.h"
#include "tools/cluster/cluster_tools.h"

namespace curvefs::sim {

// All programs work below this directory, in its subdirectories "0", "1" and so on.
inline constexpr char kWorkDirectory[] = "work";

struct Deployment {
  static constexpr char kFsName[] = "fs";

  // Starts the servers, and creates the file system.
  Deployment();

  admin::Cluster Connect() const;
  // Returns an error that describes a failed health check. A full quota does not count.
  Status CheckHealth() const;

  std::vector<Host*> metaservers, servers;  // The second list also has each MDS and the maintenance service.
  std::string mds_addresses;
  std::string source = "/fs";
  fs::ObjectsOptions store;
  fs::DataStackOptions codecs;
  tools::ClusterAccess access;
  std::string tenant_token;  // It is restricted to kWorkDirectory.
};

}  // namespace curvefs::sim
