// Compares a directory tree in two snapshots, for `curvefs snapshot diff` and `rollback`. See
// docs/design/snapshots.md.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <functional>
#include <string>
#include <vector>

#include "client/data/data_cache.h"
#include "client/features/snapshots/snapshot_meta.h"

namespace curvefs::fs {

// One side of a comparison. All inode ids in this file are real ones, not those that SnapshotMeta presents.
struct TreeVersion {
  SnapshotId snapshot;
  InodeId top;  // 0 stands for an empty directory.
};

// A directory entry. It is absent if `inode` is 0.
struct TreeEntry {
  InodeId parent;
  std::string name;
  InodeId inode;
  uint32_t type = 0;  // As in d_type.

  bool is_dir() const { return type == S_IFDIR >> 12; }
};

// An addition lacks `before`, and a removal lacks `after`. The other changes have at least one of the flags.
struct TreeChange {
  TreeEntry before, after;
  bool renamed = false;   // The same inode has lost one name and gained the other.
  bool modified = false;  // The data or the attributes differ. Link counts, ctimes and atimes do not count.
};

struct TreeDiff {
  // Returns the path of an entry below the top, such as "/a/b". That of the top itself is "/".
  std::string PathBefore(const TreeEntry& entry) const;
  std::string PathAfter(const TreeEntry& entry) const;

  // In no order. Each entry below an added or removed directory has a change of its own, but those below a
  // renamed directory do not. The top has an empty name.
  std::vector<TreeChange> changes;
  // These map inodes of the later tree to their counterparts in the earlier tree. The first has at least the
  // directories above each change, unless they were added. The second has at least the unmodified files that
  // have gained a name.
  absl::flat_hash_map<InodeId, InodeId> directories, files;
  // The entries of the directories above the changes, without the top, by inode.
  absl::flat_hash_map<InodeId, TreeEntry> names_before, names_after;
};

// Compares two trees. If `only` is not empty, it compares just that entry of the tops, and returns
// kIsDirectory if that is a directory in `from`. `to` may be the older snapshot.
//
// An inode that is in both trees is compared with itself. Any other is compared with the inode that has its
// name in the other tree, so an exact copy is not a change. A directory that has moved across the boundary of
// the tree counts as added or removed.
//
// The time depends on the changes in the whole file system, and on the size of the changed directories.
// Returns kTooBig above four million changes, and any error of `check_cancelled`. A token for a directory has
// to compare all entries if the file system has several partitions. The result is valid only if both
// snapshots still exist afterward.
Result<TreeDiff> DiffTrees(client::SnapshotMeta& meta, client::SnapshotClient& client, data::DataCache& data,
                           TreeVersion from, TreeVersion to, const std::string& only,
                           const std::function<Status()>& check_cancelled);

}  // namespace curvefs::fs
