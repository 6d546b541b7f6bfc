// AdvisoryLocks acquires and releases the file locks of a shared file system, and stores what was written
// under them first. Thread-safe.
#pragma once

#include "client/vfs/durability.h"

namespace curvefs::vfs {

class AdvisoryLocks {
 public:
  AdvisoryLocks(VfsState& state, Durability& durability) : state_(state), durability_(durability) {}

  // See Vfs.
  Status SetLock(InodeId inode, HandleId handle, meta::FileLock lock);
  Result<std::optional<meta::FileLock>> LockConflict(InodeId inode, const meta::FileLock& wanted);
  bool ReleaseLocks(InodeId inode, uint64_t owner);

  bool ReleaseLocks(Node& node, const std::function<bool(const meta::FileLock&)>& which);
  void NoteLocks(Node& node, HandleId acquired_by = 0);

 private:
  VfsState& state_;
  Durability& durability_;
  client::MetaClient& meta_ = state_.meta;
  Mutex mu_;  // Orders the calls of Node::NoteLocks.
};

}  // namespace curvefs::vfs
