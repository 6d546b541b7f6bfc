// Copies a file or a tree by sharing its objects, for `curvefs clone`.
#pragma once

#include <functional>
#include <string>

#include "client/features/snapshots/snapshot_meta.h"
#include "client/vfs/vfs.h"

namespace curvefs::fs {

// Returns an error if the inode must not be copied. May run on several threads at once.
using InodeCheck = std::function<Status(const meta::Inode&)>;

// Copies `source`, which may be in a snapshot, to the new entry `name` of `parent`, and returns the number of
// inodes. Owners, modes, times, extended attributes and hard links within the tree are preserved; quotas are
// not. A live source is not copied as of one instant. Imported data is copied into the data store.
//
// `check` may be null. `progress` receives the number of entries so far, one call at a time. If either of
// them or the copy fails, what has been copied is removed again. Returns kNotPermitted if `parent` is
// immutable or append-only.
Result<uint64_t> CloneTree(client::SnapshotMeta& meta, client::SnapshotClient& client, vfs::Vfs& vfs,
                           InodeId source, InodeId parent, const std::string& name, const InodeCheck& check,
                           const std::function<Status(uint64_t)>& progress);

}  // namespace curvefs::fs
