// Generates the configuration files and certificates of a new production cluster. See docs/deployment.md.
#pragma once

#include <string>
#include <vector>

#include "common/base/status.h"

namespace curvefs::admin {

struct DeploymentOptions {
  // At least three distinct DNS names or IPv4 addresses. Each host runs a metaserver in its own zone. The
  // first three also run etcd and an MDS.
  std::vector<std::string> hosts;
  // Absolute paths on the hosts.
  std::string config_dir = "/etc/curvefs";
  std::string data_dir = "/var/lib/curvefs";
};

// Writes these directories below the absolute path `dir`, and returns the addresses of the MDS servers as a
// comma-separated list. Only the owner can read the private keys.
//
//   servers/HOST  What HOST needs in `config_dir`.
//   client        The certificate of mounts.
//   admin         The certificate of administrators, and env.sh, which selects it.
//   authority     The two certificate authorities.
//
// Returns kInvalid for bad options and kExists if `dir` is not empty; nothing is written in these cases.
Result<std::string> WriteDeployment(const std::string& dir, const DeploymentOptions& options);

}  // namespace curvefs::admin
