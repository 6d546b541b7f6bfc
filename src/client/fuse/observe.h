// Passes the FUSE requests that have been served to an OperationMonitor.
#pragma once

#include "client/fuse/decode.h"
#include "client/vfs/operation_monitor.h"
#include "common/base/wait_times.h"

namespace curvefs::fuse {

// Call it on the thread that has just served `request`. Ignores the requests for virtual files, and those
// that no system call waits for, such as FORGET.
void ObserveRequest(vfs::OperationMonitor& monitor, const Request& request, Duration took,
                    const WaitTimes& waits);

}  // namespace curvefs::fuse
