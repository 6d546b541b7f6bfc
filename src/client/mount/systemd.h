// Gives a mount that systemd has not started the same place in the shutdown as one from fstab: after the
// services that use it, and before the network. See docs/operations.md.
#pragma once

#include <sys/types.h>

#include <string>
#include <vector>

#include "common/base/status.h"

namespace curvefs::mount {

struct SystemdMount {
  std::string source, mount_point;  // As they will appear in the mount table.
  bool needs_network = false;
  std::vector<pid_t> processes;  // They leave the caller's login session. Empty for a foreground mount.
};

// Call it before mounting. Does nothing unless the caller is root in systemd's mount namespace. After an
// error, the mount works but may be stopped out of order. Blocks for a D-Bus call. Not thread-safe.
Status RegisterWithSystemd(const SystemdMount& mount);

// Returns true if systemd runs this process as the unmount helper during a shutdown. Not thread-safe.
bool IsUnmountingForShutdown();

}  // namespace curvefs::mount
