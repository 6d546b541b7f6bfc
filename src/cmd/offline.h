// The operations on the directory of a stopped metaserver. See also
// server/metaserver/process/unsafe_recovery.h.
#pragma once

#include <string>

#include "common/base/status.h"

namespace curvefs::cmd {

// Makes `replica` the only member of `copyset`, in the directory of a stopped metaserver, and prints the
// result. Without `yes_lose_data`, changes nothing and returns kInvalid with a description of the risk.
Status Recover(const std::string& dir, const std::string& copyset, const std::string& replica,
               bool yes_lose_data, bool json);

// Restores a destroyed replica in the directory of a stopped metaserver, and prints what it did. `uuid` may
// be empty. Errors as for metaserver::RestoreReplica.
Status Restore(const std::string& dir, const std::string& copyset, const std::string& uuid);

// Prints the applied index of a replica, and then each key and value in hexadecimal, one pair per line. The
// state is the Raft checkpoint plus the log entries that the replica knows to be committed. Returns kBusy if
// a metaserver is using `dir`.
Status DumpState(const std::string& dir, const std::string& copyset);

}  // namespace curvefs::cmd
