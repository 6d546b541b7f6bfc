// Identifies a mount process in the MDS's record of the mount. The record of a killed process remains until
// its session expires. The identity lets the same machine prove that the process is dead, and mount again
// without waiting.
#pragma once

#include <string>
#include <string_view>

namespace curvefs::fs {

// Returns a unique identity for the calling process. It consists of the machine id, the boot id, the pid
// namespace, the pid, the start time and a random number.
std::string MountIdentity();

// Returns true if `identity` names a process of this machine that has exited. Returns false if that cannot be
// determined here.
bool IsDeadMount(std::string_view identity);

}  // namespace curvefs::fs
