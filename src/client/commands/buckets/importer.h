// Makes the objects below a prefix appear as files, and copies their data on request. See
// docs/design/data.md.
//
// Both functions block, and return the counters that docs/existing-buckets.md explains. They keep no state
// besides the tree, so a repeated call continues an interrupted one.
#pragma once

#include "client/assembly/file_system.h"
#include "client/commands/buckets/key_names.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::fs {

struct ImportOptions {
  proto::BucketAddress address;  // Only the URL is required.
  InodeId top;                   // A directory. It may be 0 in a dry run.
  bool top_is_new = false;       // It was created for this import.
  PathFilter filter;
  bool dry_run = false;
  bool force_deletion = false;  // Remove files whose objects are gone, even if their data has been copied.
  bool use_manifest = true;
  bool trust_manifest = false;  // Also restore what grants access, such as owners, ACLs and devices.
};
Result<ControlFields> ImportTree(FileSystem& fs, const ImportOptions& options, ControlProgress& progress);

// Copies the foreign data of the selected files below `top` into the data store. The result is durable.
Result<ControlFields> CopyImportedData(FileSystem& fs, InodeId top, const PathFilter& filter,
                                       ControlProgress& progress);

}  // namespace curvefs::fs
