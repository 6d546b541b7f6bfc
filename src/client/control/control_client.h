// Lets a tool send commands to a mount process through the control file of the mount. See
// client/vfs/control.h for the transport and client/control/control_server.h for the protocol.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "client/control/control_server.h"
#include "common/base/status.h"

namespace curvefs::fs {

// The mount that contains a path.
struct PathInMount {
  std::string mount_point;  // Has the control file, unlike a bind mount of a subdirectory.
  bool read_only = false;   // The path leads through a read-only mount.
};
// Does not follow a symbolic link in the last component. Returns the errors of ControlClient::For.
Result<PathInMount> FindPathInMount(const std::string& path);

class ControlClient {
 public:
  // Returns a client for the mount that contains `path`. Returns kNotSupported if that is not a CurveFS
  // mount, and kNotFound if the path does not exist.
  static Result<ControlClient> For(const std::string& path);
  // `mount_point` must be the root of a CurveFS mount.
  explicit ControlClient(std::string mount_point) : mount_point_(std::move(mount_point)) {}
  // Has no right to write if `target` is read-only. `any_user` selects the channel for the commands that need
  // no privileges.
  explicit ControlClient(const PathInMount& target, bool any_user = false)
      : mount_point_(target.mount_point), any_user_(any_user), read_only_(target.read_only) {}

  const std::string& mount_point() const { return mount_point_; }

  // Runs a command and blocks until it has finished. Calls `progress`, which may be null, for each progress
  // line. If this process exits, the mount cancels the command. Returns kAccessDenied unless the caller is
  // root or the user who mounted the file system.
  Result<ControlFields> Call(const ControlRequest& request, const ProgressHandler& progress = nullptr) const;

 private:
  std::string mount_point_;
  bool any_user_ = false, read_only_ = false;
};

}  // namespace curvefs::fs
