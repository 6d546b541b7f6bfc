// Copies a file or a tree by sharing its objects, for `curvefs clone`.
#pragma once

#include <functional>
#include <string>

#include "client/features/snapshots/snapshot_meta.h"
#include "client/features/snapshots/snapshot_service.h"
#include "client/vfs/vfs.h"

namespace curvefs::fs {

// Returns an error if the inode must not be copied. May run on several threads at once.
using InodeCheck = std::function<Status(const meta::Inode&)>;

struct CloneRequest {
  InodeId source, parent;  // The source may be in a snapshot.
  std::string name;        // The copy is built under this name.
  std::string target;      // If this is not empty, the complete copy is renamed to it.
  uint32_t uid = 0;        // The user for whom `check` is, as in TreeRemoval.
  InodeCheck check;        // May be null.
};

// Copies a file or a tree, and returns the number of inodes. Owners, modes, times, extended attributes and
// hard links within the tree are preserved; quotas and snapshots are not. A live source is not copied as of
// one instant. Imported data is copied into the data store.
//
// `progress` receives the number of entries so far, one call at a time. After any error, what has been copied
// is removed again. If this process dies, a maintainer does that, provided that the name starts with
// kClonePrefix. Returns kNotPermitted if the parent is immutable or append-only.
Result<uint64_t> CloneTree(client::SnapshotMeta& meta, SnapshotService& service, vfs::Vfs& vfs,
                           const CloneRequest& request, const std::function<Status(uint64_t)>& progress);

}  // namespace curvefs::fs
