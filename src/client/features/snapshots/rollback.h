// Returns a live directory tree to its state in a snapshot, for `curvefs snapshot rollback`. See
// docs/design/snapshots.md.
#pragma once

#include "client/features/snapshots/tree_diff.h"
#include "client/vfs/vfs.h"

namespace curvefs::fs {

// Returns kNotPermitted if RollBack would have to change an inode that is immutable or append-only, and
// kNotEmpty if it would have to remove a directory that has snapshots.
Status CheckCanRollBack(client::SnapshotReader& reader, SnapshotId present, const TreeDiff& diff);

// Applies `diff`, which leads from the snapshot `present` to the snapshot `target`, to the live file system.
// `meta` must present the files of snapshots with their privileges. `restores_top` is false if the diff
// covers only one entry of the top directory.
//
// Directories and unmodified files keep their inodes. A modified file is replaced by a copy, so no inode with
// a name outside the tree changes its data or attributes. Removed files bypass the trash.
//
// The changes are separate operations. After any failure, a new diff from the state at that time completes
// the rollback. Returns kBusy if an entry has changed since `present`. `progress` receives the number of
// steps so far, and its error ends the rollback. On success, all changes are durable.
Status RollBack(client::SnapshotMeta& meta, client::SnapshotClient& client, vfs::Vfs& vfs, SnapshotId present,
                SnapshotId target, const TreeDiff& diff, bool restores_top,
                const std::function<Status(uint64_t)>& progress);

}  // namespace curvefs::fs
