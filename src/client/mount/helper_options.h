// Recovers the options "suid" and "dev" for mount.curvefs.
//
// mount(8) assumes that both are the default and removes them before it runs a mount helper. Cluster mounts
// default to nosuid,nodev, so the helper has to look where mount(8) found them: on its command line and in
// fstab.
#pragma once

#include <string>
#include <vector>

namespace curvefs::mount {

// Returns those of "suid" and "dev" that an invocation of mount(8) specifies for `source` at `mount_point`.
// `command` is its argument vector, including the program name. As in mount(8), fstab applies only if the
// command does not name both the source and the mount point. An unreadable fstab contributes nothing.
// Not thread-safe.
std::vector<std::string> OptionsRemovedByMount(const std::vector<std::string>& command,
                                               const std::string& source, const std::string& mount_point);

// Returns the argument vector of the parent process if that is mount(8), and an empty vector otherwise.
std::vector<std::string> ParentMountCommand();

}  // namespace curvefs::mount
