// Lets a tool send commands to a mount process through the control file of the mount. See
// client/vfs/control.h for the transport and client/control/control_server.h for the protocol.
#pragma once

#include <string>

#include "client/control/control_server.h"
#include "common/base/status.h"

namespace curvefs::fs {

class ControlClient {
 public:
  // Returns a client for the mount that contains `path`. Returns kNotSupported if that is not a CurveFS
  // mount, and kNotFound if the path does not exist. Does not follow a symbolic link in the last
  // component. The client has no right to write if `path` leads through a read-only mount.
  static Result<ControlClient> For(const std::string& path);
  // `mount_point` must be the root of a CurveFS mount.
  explicit ControlClient(std::string mount_point, bool read_only = false)
      : mount_point_(std::move(mount_point)), read_only_(read_only) {}

  // It has the control file, unlike a bind mount of a subdirectory.
  const std::string& mount_point() const { return mount_point_; }

  // Runs a command and blocks until it has finished. Calls `progress`, which may be null, for each progress
  // line. If this process exits, the mount cancels the command. Returns kAccessDenied unless the caller is
  // root or the user who mounted the file system, or the command is for all users and `any_user` is set.
  Result<ControlFields> Call(const ControlRequest& request, const ProgressHandler& progress = nullptr,
                             bool any_user = false) const;

 private:
  std::string mount_point_;
  bool read_only_;
};

}  // namespace curvefs::fs
