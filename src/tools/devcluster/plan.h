// The layout of a development cluster, which runs etcd, MDS servers and metaservers on the loopback interface
// of one machine. The plan determines the command line, ports, data directory and log of every process. It is
// stored in DIR/cluster.json, so that a restart brings up the same cluster.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"
#include "tools/server/processes.h"

namespace curvefs::devcluster {

using server::ProcessKind;
using server::ProcessPlan;

struct ClusterPlan {
  std::string name;   // The cluster name, chosen at random.
  uint16_t base = 0;  // The first of kPortCount consecutive ports.
  uint32_t etcd = 3, mds = 3, metaservers = 3;
  bool tls = false;  // Whether all connections use TLS, with the certificates in DIR/tls.
  friend bool operator==(const ClusterPlan&, const ClusterPlan&) = default;
};
inline constexpr uint16_t kPortCount = 55;
inline constexpr uint32_t kMaxEtcdMembers = 5, kMaxMdsServers = 5, kMaxMetaservers = 9;

// Returns kInvalid, with the reason, if a number of servers, the port range or the name is invalid.
Status CheckPlan(const ClusterPlan& plan);
// Converts to and from the contents of cluster.json. ParsePlan returns kCorrupt or kUnsupportedVersion.
std::string FormatPlan(const ClusterPlan& plan);
Result<ClusterPlan> ParsePlan(std::string_view text);

// Returns the processes in start order. `programs` is the directory of the CurveFS programs.
std::vector<ProcessPlan> PlanProcesses(const ClusterPlan& plan, const std::string& dir,
                                       const std::string& programs);
// Returns the addresses of all MDS servers, separated by commas.
std::string MdsList(const ClusterPlan& plan);

std::string ConsoleUrl(const ClusterPlan& plan);

// Returns the TLS files for administrative commands, or none if the cluster does not use TLS.
net::TlsFiles ClientTlsFiles(const ClusterPlan& plan, const std::string& dir);

// Appended to the name of an MDS, it names the certificate in DIR/tls that the MDS presents to etcd.
inline constexpr const char* kEtcdClientSuffix = "-etcd";

}  // namespace curvefs::devcluster
