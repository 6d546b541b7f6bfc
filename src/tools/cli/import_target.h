// The destination of `curvefs restore` and `curvefs load`: a new standalone or cluster file system.
#pragma once

#include <string>

#include "tools/admin/cluster.h"
#include "tools/backup/import.h"

namespace curvefs::cli {

struct ImportTarget {
  std::string dir, engine;        // For a standalone file system.
  admin::ClusterOptions cluster;  // Used if `dir` is empty.
  std::string name;               // In the cluster. Empty means the name of the original.
  fs::ObjectsOptions store;       // `data` is required.
  bool takeover = false;
  std::string recovery_key;  // That of the original. If it is empty and one is needed, a new one is created.
};

// Creates the file system, and prints what the operator must know next. After a failure, a cluster file
// system is deleted again, without its data.
Status ImportFileSystem(const ImportTarget& target, const proto::FsImage& image,
                        const tools::RecordSource& records);

}  // namespace curvefs::cli
