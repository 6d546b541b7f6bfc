// HeldLocks: the advisory locks that this mount holds on files of a cluster. The leader of the copyset keeps
// them for the mount's session; here is what is said again to a new one. Thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <span>
#include <vector>

#include "base/deferred_task.h"
#include "base/ids.h"
#include "base/mutex.h"
#include "base/status.h"
#include "client/rpc/copyset_client.h"
#include "meta/file_locks.h"

namespace curvefs::client {

class HeldLocks {
 public:
  // `copyset` outlives it. `drop`: a lock to write the file was lost with its session; what was written under
  // it, and is not stored, must not come over what others write now. On a thread of its own.
  HeldLocks(CopysetClient& copyset, std::function<void(InodeId)> drop);

  // kWouldBlock: somebody else has it; nobody waits here. kNoMemory: there are too many. kIo: it is given up,
  // and had been lost.
  Status Set(InodeId inode, const meta::FileLock& lock);
  // What is in the way of `wanted`; of another mount's, the pid is 0.
  Result<std::optional<meta::FileLock>> Conflict(InodeId inode, const meta::FileLock& wanted);
  bool Holds(InodeId inode, const std::function<bool(const meta::FileLock&)>& which);
  // Releases the locks that `which` selects, atomically with respect to Set. Returns whether there were any.
  bool Release(InodeId inode, const std::function<bool(const meta::FileLock&)>& which);
  // For a leader, or a session, that knows nothing of them. What was got under a session that has ended is
  // lost: others may have had it meanwhile.
  Status SayAgain();

  // Those files are about to be changed: in that session alone; 0: in any. kFenced: a lock to write one of
  // them is lost, and its owner has neither given it up nor taken it anew.
  Result<uint64_t> SessionFor(std::span<const InodeId> files);

  size_t size();

 private:
  void Drop();
  void Lose(InodeId inode, const meta::FileLock& lock) CURVEFS_REQUIRES(mu_);
  bool ForgetLost(InodeId inode, meta::FileLock lock);
  std::vector<meta::FileLock> HeldOrLost(InodeId inode);
  Status SetLocked(InodeId inode, const meta::FileLock& lock) CURVEFS_REQUIRES(saying_);
  Status SetOnce(InodeId inode, const meta::FileLock& lock, bool* again);
  uint64_t Session() CURVEFS_REQUIRES(mu_);  // the client's of now; takes its lock after mu_

  CopysetClient& copyset_;
  Mutex saying_;  // held during a SetLock: the order of requests is that of their numbers. Before mu_
  Mutex mu_;      // a leaf
  uint64_t order_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t rounds_ CURVEFS_GUARDED_BY(mu_) = 0;   // of SayAgain
  uint64_t session_ CURVEFS_GUARDED_BY(mu_) = 0;  // under which all of these are held
  std::map<InodeId, meta::FileLocks> held_ CURVEFS_GUARDED_BY(mu_);
  std::map<InodeId, meta::FileLocks> lost_
      CURVEFS_GUARDED_BY(mu_);  // their owners believe that they have them
  std::set<InodeId> dropping_ CURVEFS_GUARDED_BY(mu_);
  CondVar dropped_;
  const std::function<void(InodeId)> drop_;
  DeferredTask drop_later_;
};

}  // namespace curvefs::client
