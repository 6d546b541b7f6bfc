// Empties a directory tree with few requests, for `curvefs rm -r` and for incomplete clones.
#pragma once

#include <functional>
#include <span>

#include "client/features/snapshots/snapshot_client.h"
#include "client/meta/meta_client.h"

namespace curvefs::fs {

// Receives removed entries of a directory, each with its inode afterward. It must see to it that the orphans
// among them are released. May run on several threads at once.
using RemovalWatcher = std::function<void(InodeId dir, std::span<const meta::DirEntry> removed)>;

struct TreeRemoval {
  // Unless this is 0, only the directories that belong to this user and have all bits of `mode` are entered.
  uint32_t uid = 0, mode = 0;
  bool removes_entries = true;
  bool deletes_snapshots = false;  // Those of the directories, which otherwise remain.
  RemovalWatcher on_removed;       // If this is null, the orphans are released at once.
  // Receives the number of removed entries, one call at a time. Its error ends the removal.
  std::function<Status(uint64_t)> progress = [](uint64_t) { return Status(); };
};

// Removes what is below `top`, without the trash, and leaves what it may not remove. Returns the number of
// directories that still have snapshots, including `top`. Blocks.
Result<uint64_t> EmptyTree(client::MetaClient& meta, client::SnapshotClient& client, InodeId top,
                           const TreeRemoval& how);

// Like EmptyTree, but also removes the entry itself, which may be a file. Succeeds if it does not exist.
Status RemoveTree(client::MetaClient& meta, client::SnapshotClient& client, InodeId parent,
                  const std::string& name, const TreeRemoval& how);

}  // namespace curvefs::fs
