#include "client/library/file_locker.h"

#include <poll.h>
#include <unistd.h>

#include <algorithm>

namespace curvefs::library {

Status FileLocker::TrySetLock(InodeId inode, const meta::FileLock& lock) {
  if (!IsLocal(inode)) return vfs_.SetLock(inode, lock.handle, lock);
  const MutexLock guard(mu_);
  meta::FileLocks& locks = local_[inode];
  // As in flock(2), a conversion first releases the old lock, so that two conversions cannot deadlock.
  if (lock.kind == meta::LockKind::kWhole)
    locks.Apply({.kind = lock.kind, .type = meta::LockType::kUnlock, .owner = lock.owner});
  if (lock.type != meta::LockType::kUnlock) {
    if (locks.Conflict(lock) != nullptr) return Code::kWouldBlock;
    if (locks.size() >= kMaxLocks) return {Code::kNoMemory, "the file has too many locks"};
  }
  locks.Apply(lock);
  return {};
}

Status FileLocker::SetLock(InodeId inode, vfs::HandleId handle, meta::FileLock lock, bool wait) {
  constexpr int kLongestPauseMs = 50;
  lock.owner = lock.handle = handle;
  lock.pid = static_cast<uint32_t>(::getpid());
  for (int pause_ms = 1;; pause_ms = std::min(2 * pause_ms, kLongestPauseMs)) {
    const Status result = TrySetLock(inode, lock);
    if (result.code() != Code::kWouldBlock || !wait) return result;
    if (::poll(nullptr, 0, pause_ms) != 0 || cancelled_) return Code::kInterrupted;
  }
}

Result<std::optional<meta::FileLock>> FileLocker::FindConflict(InodeId inode, vfs::HandleId handle,
                                                               meta::FileLock wanted) {
  wanted.owner = handle;
  if (!IsLocal(inode)) return vfs_.LockConflict(inode, wanted);
  const MutexLock guard(mu_);
  const meta::FileLock* held = local_[inode].Conflict(wanted);
  return held != nullptr ? std::optional(*held) : std::nullopt;
}

void FileLocker::ReleaseLocalLocks(InodeId inode, vfs::HandleId handle) {
  if (!IsLocal(inode)) return;
  const MutexLock guard(mu_);
  const auto found = local_.find(inode);
  if (found == local_.end()) return;
  found->second.Drop([handle](const meta::FileLock& lock) { return lock.owner == handle; });
  if (found->second.empty()) local_.erase(found);
}

}  // namespace curvefs::library
