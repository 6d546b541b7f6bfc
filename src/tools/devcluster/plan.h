// The layout of a development cluster, which runs on the loopback interface of one machine. It consists
// either of three hosts, each a `curvefs server`, or of separately run servers, as in version 0.1.0. The plan
// is stored in DIR/cluster.json, so that a restart brings up the same cluster.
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
  std::string name;   // Chosen at random. Empty for hosts.
  uint16_t base = 0;  // The first of kPortCount consecutive ports.
  uint32_t etcd = 3, mds = 3, metaservers = 3;
  bool tls = false;    // Whether all connections use TLS.
  bool hosts = false;  // If true, the three counts are kHostCount.
  friend bool operator==(const ClusterPlan&, const ClusterPlan&) = default;
};
inline constexpr uint16_t kPortCount = 55;
inline constexpr uint32_t kHostCount = 3, kMaxEtcdMembers = 5, kMaxMdsServers = 5, kMaxMetaservers = 9;

// Returns kInvalid, with the reason, if a number of servers, the port range or the name is invalid.
Status CheckPlan(const ClusterPlan& plan);
// Converts to and from the contents of cluster.json. ParsePlan returns kCorrupt or kUnsupportedVersion.
std::string FormatPlan(const ClusterPlan& plan);
Result<ClusterPlan> ParsePlan(std::string_view text);

// Returns the separately run servers in start order. `programs` is the directory of the CurveFS programs.
std::vector<ProcessPlan> PlanProcesses(const ClusterPlan& plan, const std::string& dir,
                                       const std::string& programs);

// An etcd member, an MDS, a metaserver or the console.
struct Server {
  ProcessPlan process;     // Its name is unique in the cluster.
  std::string host;        // Empty if it is run separately.
  std::string supervisor;  // The directory of its supervisor.
  std::string local_name;  // Its name for that supervisor.
  bool lost = false;       // Its host is a member of the cluster, but its directory is gone.
};
struct Layout {
  std::vector<ProcessPlan> children;  // What the cluster's own supervisor runs.
  std::vector<Server> servers;
  std::string cluster_name;
  std::string mds;    // The addresses of the MDS servers, separated by commas.
  net::TlsFiles tls;  // For administrative commands.
  std::string console_url, console_token_file;
};
// Follows the membership as the hosts have last seen it. Returns kNotFound if no host is left, or if a
// program is not installed.
Result<Layout> ReadLayout(const ClusterPlan& plan, const std::string& dir);

inline constexpr char kHostsDir[] = "/hosts";  // Relative to DIR. It contains host1, host2 and so on.
// Returns the address of a founding host, from 1 to kHostCount.
std::string FounderAddress(const ClusterPlan& plan, uint32_t n);

// Appended to the name of an MDS, it names the certificate in DIR/tls that the MDS presents to etcd.
inline constexpr const char* kEtcdClientSuffix = "-etcd";

}  // namespace curvefs::devcluster
