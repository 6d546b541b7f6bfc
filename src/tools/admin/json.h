// The JSON forms that the commands and the web console share.
#pragma once

#include "tools/admin/activity.h"
#include "tools/admin/health.h"

namespace curvefs::admin {

// The output of `curvefs status --json`.
Json StatusToJson(const ClusterReport& report, const Health& health);
Json ChecksToJson(const std::vector<HealthCheck>& checks);
// Each copyset with its replicas, and each of those with its role, state and lag.
Json CopysetsToJson(const ClusterReport& report);
Json ClientToJson(const ClientInfo& client);
// Returns the replica moves and leadership transfers in progress, and the recent events of the schedulers.
Result<Json> ListOperators(Cluster& cluster);

// Returns "ready", "creating", "incomplete", "deleting" or "data left".
const char* FsStateName(const proto::FsInfo& fs);

}  // namespace curvefs::admin
