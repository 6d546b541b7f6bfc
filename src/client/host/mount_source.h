// The name of a cluster file system on the command line and in fstab. It has one of two forms:
//
//   mds://HOST:PORT[,HOST:PORT...]/NAME      The MDS locates the metadata and the data.
//   meta://HOST:PORT[,HOST:PORT...]/COPYSET  One copyset, without an MDS. For tests and emergencies.
//   meta://HOST:PORT[,HOST:PORT...]/COPYSET/FS_ID  Likewise, for one file system in a shared copyset.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"
#include "common/net/hello.h"

namespace curvefs::fs {

struct MountSource {
  std::vector<net::Address> servers;  // The MDS or metaserver addresses.
  std::string fs;                     // The file system name. Empty for meta://.
  uint64_t copyset = 0;               // Set only for meta://.
  uint32_t tenant = 0;                // The FS_ID of a meta:// source, or 0.

  bool by_name() const { return !fs.empty(); }
  std::string ToString() const;
};

// Returns true if `text` starts with mds:// or meta://.
bool IsClusterSource(std::string_view text);
// Returns kInvalid if `text` is malformed.
Result<MountSource> ParseMountSource(std::string_view text);

}  // namespace curvefs::fs
