// Writes one snapshot of a directory tree into a bucket, as plain objects. See docs/design/data.md.
#pragma once

#include "client/assembly/file_system.h"
#include "client/commands/buckets/key_names.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::fs {

struct ExportOptions {
  proto::BucketAddress address;  // Only the URL is required.
  InodeId top;                   // A directory. Unless it is in a snapshot, a temporary one is taken.
  std::string path;  // Its path from the root. Identifies the tree if its inode has been replaced.
  PathFilter filter;
  bool dry_run = false;
  bool overwrite = false;    // Replace objects that another program has written or changed.
  bool allow_older = false;  // Replace an export that may be newer than the tree.
};

// Blocks, and returns the counters that docs/existing-buckets.md explains. Unless "failed" is 0, the export
// is unfinished and has deleted nothing. A repeated call continues it. Returns kInvalid if the file system
// depends on objects below the prefix, and kBusy if another export to the prefix has begun meanwhile.
Result<ControlFields> ExportTree(FileSystem& fs, const ExportOptions& options, ControlProgress& progress);

}  // namespace curvefs::fs
