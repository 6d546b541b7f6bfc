// Access to the store generation of a cluster file system, which is stored in the copyset that holds the root
// directory. See client/stores/store_ownership.h.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "client/stores/store_ownership.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "common/net/hello.h"
#include "common/net/tls.h"

namespace curvefs::fs {

struct ClusterGenerationOptions {
  std::string name;  // The source, for messages.
  FsId fs;
  std::vector<net::Address> mds;  // Used to locate the copyset.
  std::string cluster;
  net::TlsFiles tls;
  std::string token;  // Needed only to advance the generation, if the file system requires a token.
};

// Sends no request. The result opens no session, so it does not disturb the leases of a mount. Returns
// kInvalid if the TLS files cannot be loaded.
Result<std::shared_ptr<MetadataGeneration>> MakeClusterGeneration(ClusterGenerationOptions options);

// Returns the fixed generation that the MDS recorded when it deleted the metadata. It can neither advance nor
// take over.
std::shared_ptr<MetadataGeneration> MakeFinalGeneration(std::string name, uint64_t generation);

}  // namespace curvefs::fs
