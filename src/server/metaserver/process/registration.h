// Registration is the permanent identity of a metaserver toward the MDS. It is stored in
// DIR/registration.toml before the first registration. The MDS treats any process that presents it as this
// metaserver. See docs/reference/formats.md.
#pragma once

#include <cstdint>
#include <string>

#include "common/base/disk.h"
#include "common/base/status.h"

namespace curvefs::metaserver {

struct Registration {
  std::string uuid, token;     // Both are random and chosen by the metaserver. The token is a secret.
  std::string cluster;         // The UUID of the cluster. Empty until the MDS has replied.
  uint32_t metaserver_id = 0;  // Assigned by the MDS. 0 until it has replied.

  // Reads the file, or durably creates `dir` and a new identity. Fails with kCorrupt if the file is
  // malformed.
  static Result<Registration> LoadOrCreate(Disk& disk, const std::string& dir);
  Status Write(Disk& disk, const std::string& dir) const;  // Durable on success.
};

}  // namespace curvefs::metaserver
