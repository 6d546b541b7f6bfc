// The service of one host: its directory, and the agent that tells the supervisor what to run. See
// docs/design/cluster.md, and docs/reference/formats.md for the files. Every `dir` must be absolute.
#pragma once

#include <map>
#include <string>

#include "client/meta/mds/invitation.h"
#include "common/base/daemon.h"
#include "common/base/status.h"
#include "meta/proto/membership.pb.h"
#include "tools/server/processes.h"

namespace curvefs::server {

inline constexpr char kHostTlsDir[] = "/tls", kHostLogFile[] = "/server.log";  // Relative to DIR.
std::string DefaultHostDir();

// Returns kNotFound if `dir` belongs to no host.
Result<proto::HostFile> ReadHostFile(const std::string& dir);

// Returns kInvalid if an option of the host is invalid, and kNotFound if a program is not installed.
Result<HostPlan> PlanHost(const std::string& dir, const proto::HostFile& file);

// What a command needs to administer the cluster of a host. `servers` is empty if the host has never run.
struct HostAccess {
  net::KnownServers servers;
  net::TlsFiles tls;
};
HostAccess ReadHostAccess(const std::string& dir);

struct HostOptions {
  std::string name;  // The default is the address.
  std::string
      address;  // HOST[:PORT]. If HOST is empty, the address of the interface toward the cluster is used.
  std::string zone;  // The default is the name of the host.
  std::vector<std::string>
      options;  // NAME=VALUE, for the MDS and the metaserver. An empty value restores the default.
  Duration certificate_lifetime = std::chrono::hours(24);  // Only for a new cluster.
  bool insecure = false;  // See HostFile. The servers then accept only a loopback address.
};

// Each of these prepares `dir`, and starts no process. They can be repeated after an interruption, and change
// only the `options` of a host that exists. They return kExists if `dir` has unrelated files or belongs to
// another cluster.
Status InitHost(const std::string& dir, const HostOptions& options);
Status JoinHost(const std::string& dir, const HostOptions& options, const client::Invitation& invitation);
Status ConfigureHost(const std::string& dir, const HostOptions& options);
// Prepares up to three new directories as the hosts of one new cluster, which is replicated from its start.
// After a failure, the caller must discard all of them.
Status InitHostsTogether(const std::map<std::string, HostOptions>& hosts_by_dir);
// Makes this host the only member of a new etcd, which gets its state from the copy of the metaserver.
// Returns kBusy while the service runs.
Status RecoverHost(const std::string& dir);

// Runs the service, and exits the process when it has been stopped or removed. Returns only after a failure.
// `log` is as for config::StartLog. Call it before any thread is started.
Status RunHost(const std::string& dir, const std::string& log, Readiness& readiness);

}  // namespace curvefs::server
