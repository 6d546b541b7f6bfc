#include "client/vfs/advisory_locks.h"

#include <algorithm>

#include "common/base/blocking.h"

namespace curvefs::vfs {

Status AdvisoryLocks::SetLock(InodeId inode, HandleId handle, meta::FileLock lock) {
  state_.Count(OperationKind::kSetLock);
  if (VirtualFiles::IsVirtual(inode)) return Code::kNotSupported;
  const NodeRef node = state_.nodes.Activate(inode);
  // A flock belongs to the open file. The kernel reuses its owner token for it; handles are never reused.
  if (lock.kind == meta::LockKind::kWhole) lock.owner = handle;
  // The next holder, on any mount, must see what was written under a write lock, so store it before an unlock
  // or a downgrade. An unlock proceeds even if that fails, because applications do not retry unlocks.
  const bool wrote =
      lock.type != meta::LockType::kWrite && meta_.HoldsLock(inode, [&](const meta::FileLock& held) {
        return held.type == meta::LockType::kWrite && held.kind == lock.kind && held.owner == lock.owner &&
               held.Overlaps(lock);
      });
  const bool unlocks = lock.type == meta::LockType::kUnlock;
  Status stored;
  if (unlocks) {
    stored = wrote ? durability_.StoreForNextHolder(*node)
                   : durability_.Store(*node, node->FindHandle(handle).value_or(Handle()).writes());
    // The data may already have been discarded by another process's flush.
    if (const Status lost = wrote ? node->ReportToClose(handle) : Status(); stored.ok()) stored = lost;
  } else if (wrote) {
    RETURN_IF_ERROR(durability_.Store(*node));
  }
  lock.handle = handle;
  const Status set = meta_.SetLock(inode, lock);
  NoteLocks(*node, set.ok() && !unlocks ? handle : 0);
  return set.ok() ? stored : set;
}

Result<std::optional<meta::FileLock>> AdvisoryLocks::LockConflict(InodeId inode,
                                                                  const meta::FileLock& wanted) {
  state_.Count(OperationKind::kGetLock);
  if (VirtualFiles::IsVirtual(inode)) return Fail(Code::kNotSupported);
  return meta_.LockConflict(inode, wanted);
}

bool AdvisoryLocks::ReleaseLocks(InodeId inode, uint64_t owner) {
  if (VirtualFiles::IsVirtual(inode)) return false;
  return ReleaseLocks(*state_.nodes.Activate(inode), [owner](const meta::FileLock& held) {
    return held.kind == meta::LockKind::kRange && held.owner == owner;
  });
}

bool AdvisoryLocks::ReleaseLocks(Node& node, const std::function<bool(const meta::FileLock&)>& which) {
  const auto writes = [&](const meta::FileLock& held) {
    return held.type == meta::LockType::kWrite && which(held);
  };
  if (node.GetUncommitted().end > 0 && meta_.HoldsLock(node.id, writes)) {
    AboutToBlock();
    (void)durability_.StoreForNextHolder(node);
  }
  const bool released = meta_.ReleaseLocks(node.id, which);
  if (released) NoteLocks(node);
  return released;
}

void AdvisoryLocks::NoteLocks(Node& node, HandleId acquired_by) {
  const auto is_advisory = [](const meta::FileLock& held) {
    if (held.type == meta::LockType::kRead && InjectedBug("crash_forgets_read_lock")) return false;
    return held.kind != meta::LockKind::kAppend;
  };
  const MutexLock lock(mu_);
  node.NoteLocks(meta_.HoldsLock(node.id, is_advisory) || meta_.HasLostLock(node.id), acquired_by);
}

}  // namespace curvefs::vfs
