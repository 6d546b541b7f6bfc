// `curvefs fs recovery-key`, and what other commands print about a recovery key.
#pragma once

#include <string>

#include "tools/admin/cluster.h"
#include "tools/cli/commands.h"

namespace curvefs::cli {

void AddRecoveryKeyCommand(Command& parent);

// Returns the recovery key of a file system that has just come to need one. Unless `quiet`, also prints it
// with instructions to standard error, because scripts pass standard output on to the users of a token. After
// a failure, prints a warning and returns an empty string.
std::string AnnounceRecoveryKey(admin::Cluster& cluster, const std::string& fs_name, bool quiet = false);

}  // namespace curvefs::cli
