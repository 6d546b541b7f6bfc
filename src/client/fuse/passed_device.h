// Support for the mount point "/dev/fd/N". As in libfuse, it means that a helper has already mounted, and has
// passed its /dev/fuse descriptor as N. The helper has chosen the place, the type and the flags of the mount,
// and it also unmounts.
#pragma once

#include <cstdint>

#include "common/base/status.h"

namespace curvefs::fuse {

// Returns kInvalid unless `fd` belongs to a FUSE mount that no process has served yet. Makes the descriptor
// blocking and close-on-exec.
Status PreparePassedDevice(int fd);

// Returns the st_dev of the descriptor's mount. Returns 0 before Linux 6.16, which does not report it.
uint64_t DeviceOfConnection(int fd);

}  // namespace curvefs::fuse
