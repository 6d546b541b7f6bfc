// Implements `curvefs mount` and mount.curvefs after their arguments have been parsed.
#pragma once

#include <optional>

#include "client/options/mount_request.h"
#include "common/base/status.h"

namespace curvefs::mount {

using setup::Credentials;
using setup::MountRequest;

// Mounts the file system. In the foreground, returns after it has been unmounted. The call then
// returns in a child process, and the calling process is its supervisor. Otherwise forks a supervisor and a
// mount process, and returns as soon as the mount serves requests. Call it before any thread is started.
Status Mount(const MountRequest& request);

// Continues a mount in a process that its supervisor has started (docs/design/client.md), until it is
// unmounted. Returns nullopt at once in any other process. Call it before any thread is started.
std::optional<Status> ContinueMount();

}  // namespace curvefs::mount
