// Carries out the changes of a cluster's hosts. It runs on the host whose MDS is the leader.
#pragma once

#include <functional>
#include <string>

#include "meta/proto/membership.pb.h"
#include "tools/admin/cluster.h"
#include "tools/server/processes.h"

namespace curvefs::server {

Result<proto::Membership> GetMembership(admin::Cluster& cluster);
// Returns kStale if the membership has changed since it was read. `event` may be empty.
Status StoreMembership(admin::Cluster& cluster, const proto::Membership& membership,
                       const std::string& event);
// Reads, edits and stores the membership, and repeats that after a concurrent change. `edit` must be
// idempotent.
Status EditMembership(admin::Cluster& cluster, const std::string& event,
                      const std::function<Status(proto::Membership*)>& edit);

// Returns the metaservers that have registered from the host with this name.
std::vector<proto::Metaserver> MetaserversOf(const proto::ListTopologyResponse& topology,
                                             const std::string& host);

// Takes the next step, if there is one, through the etcd member of `own`. A failed step can simply be
// repeated.
Status RunController(admin::Cluster& cluster, const HostPlan& own);

}  // namespace curvefs::server
