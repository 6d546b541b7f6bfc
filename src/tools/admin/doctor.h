// Implements `curvefs doctor`, which examines this machine, a mount and its cluster.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "tools/admin/health.h"

namespace curvefs::admin {

struct Diagnosis {
  std::vector<HealthCheck> checks;
  std::map<std::string, std::string> files;  // For the support bundle, by name. They may contain secrets.
};

// `mount_point` and `cluster.mds` may be empty. Without the latter, it examines the cluster of the mount, if
// any. Returns within about a minute even if the mount hangs, but may then leave a thread behind. Fails only
// if `mount_point` is not a CurveFS mount.
Result<Diagnosis> Diagnose(const std::string& mount_point, ClusterOptions cluster);

// Returns the check "lost-changes" for one mount, with a finding for each path that has lost unsynced
// changes, and the check "disk-cache" if a cache disk is out of use. Fails like fs::ControlClient::Call.
Result<std::vector<HealthCheck>> CheckMount(const std::string& mount_point);

// Replaces tokens, private keys, passwords in URLs, and the secrets in this process's environment.
std::string RedactSecrets(std::string text);
// Writes the redacted files to a new gzip-compressed tar archive that only its owner can read.
Status WriteSupportBundle(const std::string& path, const std::map<std::string, std::string>& files);

}  // namespace curvefs::admin
