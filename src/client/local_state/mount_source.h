// The name of a cluster file system on the command line and in fstab: mds://HOST:PORT[,HOST:PORT...]/NAME.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"
#include "common/net/hello.h"

namespace curvefs::fs {

struct MountSource {
  std::vector<net::Address> servers;  // The MDS addresses.
  std::string fs;                     // The file system name.

  std::string ToString() const;
};

// Returns true if `text` starts with mds://.
bool IsClusterSource(std::string_view text);
// Returns kInvalid if `text` is malformed.
Result<MountSource> ParseMountSource(std::string_view text);

}  // namespace curvefs::fs
