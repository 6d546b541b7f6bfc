// Implements `curvefs mount --upgrade`: replaces the process of a mount while it is in use. See
// docs/design/client.md.
#pragma once

#include <string>

#include "common/base/status.h"

namespace curvefs::mount {

// Makes the program of the calling process serve the mount at `path`, and returns once it does. After a
// failure, the previous program continues to serve. Returns kTimedOut if the outcome is still open after two
// minutes. The caller must be root or the user of the mount process, in the same pid namespace.
Status Upgrade(const std::string& path);

}  // namespace curvefs::mount
