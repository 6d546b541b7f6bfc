// The implementation of MdsWitness (rollback_guard.h) that calls the leading MDS over gRPC.
#pragma once

#include <memory>

#include "common/base/status.h"
#include "server/metaserver/process/heartbeats.h"
#include "server/metaserver/process/rollback_guard.h"

namespace curvefs::metaserver {

// Requires that Heartbeats::Identify has succeeded. Does not contact the MDS. Errors: kInvalid for unusable
// TLS files, and those of reading the registration.
Result<std::shared_ptr<MdsWitness>> MakeMdsWitness(const MdsOptions& options);

}  // namespace curvefs::metaserver
