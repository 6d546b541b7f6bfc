// The control command "trace", which streams a mount's operations with their paths and processes.
#pragma once

#include "client/control/control_server.h"
#include "client/meta/meta_client.h"
#include "client/vfs/operation_monitor.h"

namespace curvefs::fs {

// Runs until it is cancelled, or for the argument "milliseconds". Reports one line per operation, with the
// field "operation". Also reports a line with only the field "dropped" at the start and several times a
// second. That counts the operations that were left out because the reader is too slow.
Result<ControlFields> TraceOperations(client::MetaClient& meta, vfs::OperationMonitor& monitor,
                                      const ControlFields& arguments, ControlProgress& progress);

}  // namespace curvefs::fs
