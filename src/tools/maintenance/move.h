// Makes the replica of a file system its data store. The file system must not be mounted. See
// docs/design/snapshots.md.
//
// The functions first bring the replica up to date, unless `store_is_lost` is set. Afterward, no client can
// write to the previous store, whose objects remain. They block, and can be repeated after an interruption.
#pragma once

#include <string>

#include "client/assembly/file_system.h"
#include "tools/admin/cluster.h"

namespace curvefs::maintenance {

struct MoveOptions {
  bool store_is_lost = false;
  std::optional<std::string> s3_ca;
};

// Returns kBusy if the file system is or may still be in use.
Status MoveToReplica(admin::Cluster& cluster, const std::string& fs_name, const MoveOptions& options);
// The same for the standalone file system in `path`, which it opens with `options`.
Status MoveToReplica(const std::string& path, const fs::FileSystemOptions& options);

}  // namespace curvefs::maintenance
