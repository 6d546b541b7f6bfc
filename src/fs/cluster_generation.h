// The store generation of a cluster's file system, which the copyset with the root directory holds.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "fs/store_ownership.h"
#include "net/hello.h"
#include "net/tls.h"

namespace curvefs::fs {

struct ClusterGenerationOptions {
  std::string name;  // mds://… or meta://…
  FsId fs;
  // The MDS, which locate the copyset. If there are none, `copyset` and `metaservers` do.
  std::vector<net::Address> mds;
  uint64_t copyset = 0;
  std::vector<net::Address> metaservers;
  std::string cluster;
  net::TlsFiles tls;
  std::string token;  // needed only to advance the generation, if the file system requires one
};

// Sends no request. The result opens no session, so it does not disturb the leases of a mount. kInvalid: the
// TLS files cannot be loaded.
Result<std::shared_ptr<MetadataGeneration>> MakeClusterGeneration(ClusterGenerationOptions options);

// The generation that the MDS recorded when it deleted the metadata. It can neither advance nor take over.
std::shared_ptr<MetadataGeneration> MakeFinalGeneration(std::string name, uint64_t generation);

}  // namespace curvefs::fs
