#include "client/fuse/closing_handles.h"

#include <algorithm>

#include "common/base/blocking.h"

namespace curvefs::fuse {

void ClosingHandles::Track(InodeId inode, vfs::HandleId handle) {
  MutexLock lock(mu_);
  closing_until_.try_emplace({inode, handle});
}

void ClosingHandles::MarkClosing(InodeId inode, vfs::HandleId handle, Duration time) {
  MutexLock lock(mu_);
  if (const auto it = closing_until_.find({inode, handle}); it != closing_until_.end())
    it->second = Clock::System().Steady() + time;
}

void ClosingHandles::Remove(InodeId inode, vfs::HandleId handle) {
  MutexLock lock(mu_);
  if (closing_until_.erase({inode, handle}) > 0) removed_.NotifyAll();
}

std::vector<vfs::HandleId> ClosingHandles::List(InodeId inode, vfs::HandleId except) const {
  const SteadyTime now = Clock::System().Steady();
  std::vector<vfs::HandleId> handles;
  MutexLock lock(mu_);
  for (auto it = closing_until_.lower_bound({inode, 0});
       it != closing_until_.end() && it->first.first == inode; ++it) {
    if (it->second > now && it->first.second != except) handles.push_back(it->first.second);
  }
  return handles;
}

void ClosingHandles::Await(InodeId inode, const std::vector<vfs::HandleId>& handles) {
  AboutToBlock();  // Another worker may have to read the RELEASE.
  const SteadyTime start = Clock::System().Steady();
  MutexLock lock(mu_);
  for (const vfs::HandleId handle : handles) {
    for (;;) {
      const auto it = closing_until_.find({inode, handle});
      if (it == closing_until_.end()) break;
      const SteadyTime until = std::min<SteadyTime>(it->second, start + kDuringRelease);
      if (until <= Clock::System().Steady()) break;
      removed_.WaitUntil(mu_, until);
    }
  }
}

}  // namespace curvefs::fuse
