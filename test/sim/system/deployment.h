// Deployment is the servers of a run and their file system. A standalone file system has no servers.
#pragma once

#include "test/sim/system/host.h"
#include "tools/admin/cluster.h"
#include "tools/cluster/cluster_tools.h"

namespace curvefs::sim {

// All programs work below this directory, in its subdirectories "0", "1" and so on.
inline constexpr char kWorkDirectory[] = "work";

// Runs the program curvefs in the calling process. Single spaces separate the arguments.
Status RunCommand(const std::string& line);

struct Deployment {
  static constexpr char kFsName[] = "fs";
  static constexpr char kCacheGroup[] = "group";

  // Starts the servers, and creates the file system.
  Deployment();

  admin::Cluster Connect() const;
  Status Administer(const std::string& line) const { return RunCommand(line + " --mds " + mds_addresses); }
  // Returns an error that describes a failed health check. A full quota does not count.
  Status CheckHealth() const;
  // Aborts the run unless the cluster, if there is one, becomes healthy.
  void AwaitHealth() const;

  std::vector<Host*> metaservers, servers;  // The second list also has each MDS and the maintenance service.
  std::vector<Host*> cache_nodes;
  std::string mds_addresses;
  std::string source = "/fs";
  fs::ObjectsOptions store;
  fs::DataStackOptions codecs;
  tools::ClusterAccess access;
  std::string tenant_token;  // It is restricted to kWorkDirectory.
};

}  // namespace curvefs::sim
