// The offline operation `curvefs metaserver --dump-state`.
#pragma once

#include <string>

#include "common/base/status.h"

namespace curvefs::cmd {

// Prints the applied index of a replica, and then each key and value in hexadecimal, one pair per line. The
// state is the Raft checkpoint plus the log entries that the replica knows to be committed. Returns kBusy if
// a metaserver is using `dir`.
Status DumpState(const std::string& dir, const std::string& copyset);

}  // namespace curvefs::cmd
