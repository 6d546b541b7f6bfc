// Records the metaservers' log positions, so that a rolled-back metaserver can be detected. See ADR 0037.
#pragma once

#include "common/base/status.h"
#include "meta/proto/heartbeat.pb.h"
#include "server/mds/state/state.h"

namespace curvefs::mds {

// Applies the report to the metaserver's row and returns the position that is recorded afterwards. A report
// that does not change the position writes nothing. Errors: kNotFound if the metaserver is not registered,
// kNotPermitted if the token is wrong.
Status ReportLogPosition(StateTxn& txn, const proto::ReportLogPositionRequest& request,
                         proto::ReportLogPositionResponse* response);

}  // namespace curvefs::mds
