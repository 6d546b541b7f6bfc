// The supervisor of a mount: a small process that keeps the FUSE connection open, and replaces the mount
// process after a crash or for an upgrade. See docs/design/client.md.
//
// It forwards signals to the mount process and exits with its status. If the supervisor is killed, so is the
// mount process.
#pragma once

#include <string>

#include "client/mount/supervisor_link.h"
#include "common/base/daemon.h"
#include "common/base/status.h"

namespace curvefs::mount {

struct SupervisorOptions {
  std::string mount_point;
  std::string log_target, log_level;  // See config::StartLog.
  int report = -1, segment = -1;      // See Inheritance.
  int passed_device = -1;             // The N of a mount point "/dev/fd/N". The supervisor closes its copy.
};

// Forks. The calling process becomes the supervisor, and never returns. The child returns its end of the
// socket. Call it before any thread is started, and after BlockMountSignals. Only the child uses `readiness`.
Result<int> ForkMountProcess(const SupervisorOptions& options, Readiness& readiness);

}  // namespace curvefs::mount
