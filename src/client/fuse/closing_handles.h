// ClosingHandles tracks file handles whose advisory locks may be about to be released.
//
// The kernel releases flock and OFD locks with the RELEASE request, which it sends asynchronously: close(2)
// returns first. Until RELEASE has been served, such a lock is still registered although no process holds
// it. The only advance notice is FLUSH, which the kernel sends for every descriptor, not only for the last
// one. A handle therefore counts as closing for a limited time after each FLUSH, and while its RELEASE is
// being served. See docs/design/coherence.md.
//
// Thread-safe.
#pragma once

#include <map>
#include <utility>
#include <vector>

#include "client/vfs/vfs.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"

namespace curvefs::fuse {

class ClosingHandles {
 public:
  // How long a handle counts as closing after a FLUSH, and at most after the start of its RELEASE.
  static constexpr Duration kAfterFlush = std::chrono::milliseconds(100);
  static constexpr Duration kDuringRelease = std::chrono::seconds(2);

  // Records that a lock was requested through `handle`. All other handles are ignored.
  void Track(InodeId inode, vfs::HandleId handle);
  // Marks a tracked handle as closing for `time` from now.
  void MarkClosing(InodeId inode, vfs::HandleId handle, Duration time);
  // Forgets `handle`. Call after its locks have been released.
  void Remove(InodeId inode, vfs::HandleId handle);

  // Returns the closing handles of `inode`, other than `except`.
  std::vector<vfs::HandleId> List(InodeId inode, vfs::HandleId except = 0) const;
  // Blocks until none of `handles` is closing, for at most kDuringRelease.
  void Await(InodeId inode, const std::vector<vfs::HandleId>& handles);

 private:
  mutable Mutex mu_;  // No other mutex is acquired while this one is held.
  CondVar removed_;
  std::map<std::pair<InodeId, vfs::HandleId>, SteadyTime> closing_until_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::fuse
