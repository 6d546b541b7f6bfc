// The exit codes of all CurveFS programs, and how the programs report an error.
#pragma once

#include <string_view>

#include "common/base/status.h"

namespace curvefs::config {

// The values follow fsck(8) and mount(8). See docs/operations.md.
enum ExitCode : int {
  kExitOk = 0,
  kExitRepaired = 1,      // fsck found errors and repaired all of them.
  kExitDegraded = 1,      // The cluster works, but with reduced redundancy.
  kExitMountUsage = 1,    // The command line of mount.curvefs is invalid.
  kExitErrorsLeft = 4,    // fsck found errors that remain, or a part of the cluster is unavailable.
  kExitFailed = 8,        // The command failed.
  kExitUsage = 16,        // The command line is invalid.
  kExitMountFailed = 32,  // A mount failed, or the umount(8) helper failed.
};

// Prints "curvefs COMMAND: MESSAGE" to standard error, or "curvefs: MESSAGE" if `command` is empty. Returns
// `exit_code`.
int ReportError(std::string_view command, const Status& status, int exit_code);

// Returns kExitOk if `status` is ok. Otherwise reports the error, and returns kExitUsage for kInvalid and
// kExitFailed for any other code.
int ReportStatus(std::string_view command, const Status& status);

}  // namespace curvefs::config
