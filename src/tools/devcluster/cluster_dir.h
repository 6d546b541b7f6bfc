// The directory of a development cluster, which holds its plan, certificates, master key, data and logs.
#pragma once

#include <cstdint>
#include <string>

#include "common/base/status.h"
#include "tools/devcluster/plan.h"

namespace curvefs::devcluster {

// What the user asks of a cluster. A count of 0 means 3 for a new cluster, and no preference for an existing
// one. A new cluster consists of hosts if all counts are 0.
struct ClusterSpec {
  uint32_t etcd = 0, mds = 0, metaservers = 0;
  bool tls = false;
};

inline constexpr char kPlanFile[] = "/cluster.json";  // Relative to DIR.

// Returns kNotFound if `dir` does not contain a cluster.
Result<ClusterPlan> LoadPlan(const std::string& dir);

// Returns the plan in `dir`, after creating whatever is missing for the cluster to start. A missing or empty
// directory gets a new plan. Returns kInvalid if `spec` contradicts the existing plan, kExists if the
// directory contains unrelated files, and kBusy if another process is initializing it.
Result<ClusterPlan> PrepareClusterDir(const std::string& dir, const ClusterSpec& spec);

}  // namespace curvefs::devcluster
