// `mount -o remount`: changes the flags of a running mount.
#pragma once

#include <string>
#include <vector>

#include "common/base/status.h"

namespace curvefs::mount {

// True if one of the -o lists contains the option "remount".
bool IsRemount(const std::vector<std::string>& option_lists);

// Applies ro, rw, [no]suid, [no]dev and [no]exec to the mount at `mount_point`. Flags that the lists do not
// mention are unchanged, unless the caller is mount(8), which omits default flags. mount(8) repeats the
// options from fstab, so other options are accepted if they match the running mount; otherwise the result is
// kNotSupported. After a change to ro, all earlier writes are as durable as after fsync. Requires root.
// Returns kBusy if open files prevent the change.
Status Remount(const std::string& mount_point, const std::vector<std::string>& option_lists);

}  // namespace curvefs::mount
