// The declaration of a control command, and the one check of a request against it. See docs/security.md.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "client/control/control_server.h"

namespace curvefs::fs {

class FileSystem;

// Executes a request that has passed AuthorizeControlRequest.
using ControlHandler = Result<ControlFields>(FileSystem& fs, const ControlFields& arguments,
                                             ControlProgress& progress);

struct ControlCommand {
  // Every sender has kRead. The others are bits.
  enum Right : uint32_t {
    kRead = 0,
    kWrite = 1,       // The control file is open for writing, and the mount is writable.
    kWholeFs = 2,     // Neither --subdir nor a token restricts the mount to a directory.
    kUnsquashed = 4,  // The mount does not squash root. For commands that bypass permissions.
    kProcess = 8,     // Like kWrite, unless the whole mount is read-only. For the state of its process.
    kHost = 16,       // The sender is in the PID namespace of the mount. For commands that issue credentials.
  };
  enum Kind {
    kFlag,
    kNumber,
    kBytes,  // In base64. A snapshot name, or a path that is compared with those below the mounted directory.
    kEntryName,   // The name of a new directory entry.
    kInode,       // An st_ino in the mounted directory or in a snapshot of it.
    kInodes,      // A list of those.
    kInnerInode,  // Like kInode, but the mounted directory itself needs kWholeFs.
  };
  struct Operand {
    std::string_view name;
    Kind kind;
    uint32_t rights = kRead;  // Needed in addition if the operand is given and is not `false`.
  };

  std::string_view name;
  ControlHandler* handler;
  uint32_t rights;
  std::vector<Operand> operands = {};
  // Otherwise, only root and the user who mounted may send it. The handler applies ControlProgress::user().
  bool for_all_users = false;
};

// Returns kInvalid for an argument that is undeclared or has another type, kReadOnly if the sender lacks
// kWrite or kProcess, and kAccessDenied if it lacks another right or names an inode outside the mount.
Status AuthorizeControlRequest(FileSystem& fs, const ControlCommand& command, const ControlFields& arguments,
                               const ControlProgress& sender);

}  // namespace curvefs::fs
