// Copies a file or a tree by sharing its objects, for `curvefs clone`.
#pragma once

#include <functional>
#include <string>

#include "client/features/snapshots/snapshot_meta.h"
#include "client/vfs/vfs.h"

namespace curvefs::fs {

// Copies `source`, which may be in a snapshot, to the new entry `name` of `parent`, and returns the number of
// inodes. Owners, modes, times, extended attributes and hard links within the tree are preserved; quotas are
// not. A live source is not copied as of one instant. Imported data is copied into the data store.
//
// `progress` receives the number of inodes so far, one call at a time. If it or the copy fails, what has been
// copied is removed again.
Result<uint64_t> CloneTree(client::SnapshotMeta& meta, client::SnapshotClient& client, vfs::Vfs& vfs,
                           InodeId source, InodeId parent, const std::string& name,
                           const std::function<Status(uint64_t)>& progress);

}  // namespace curvefs::fs
