// The token of a cluster's file system, as the command line has it.
#pragma once

#include <string>

#include "base/status.h"

namespace curvefs::fs {

// From the file, or from the environment (CURVEFS_TOKEN), which is not for children; empty: neither is given.
// kInvalid: there is no such file, or no token in it.
Result<std::string> ReadToken(const std::string& file);

// As one line, durably, to a new file that nobody else can read. kExists.
Status WriteSecret(const std::string& path, const std::string& secret);

}  // namespace curvefs::fs
