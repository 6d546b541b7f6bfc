// HeldLocks manages this mount's advisory file locks in one copyset. The leader holds locks only in memory,
// for the mount's session, so this class replays the copy in the InodeTable after a failover. Thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <vector>

#include "client/meta/meta_client.h"
#include "client/meta/net/copyset_client.h"
#include "client/meta/predecessor.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "meta/model/file_locks.h"

namespace curvefs::client {

class HeldLocks {
 public:
  // `copyset` must outlive this object. `on_loss` receives each file whose write lock was lost. It must
  // discard the file's dirty data, which could otherwise overwrite the next holder's writes.
  HeldLocks(CopysetClient& copyset, LossWatcher on_loss) : copyset_(copyset), on_loss_(std::move(on_loss)) {}

  // Acquires or releases a lock without waiting for other holders. Returns kWouldBlock on a conflict,
  // kNoMemory if there are too many locks, and kIo for the release of a write lock that had been lost, or
  // for the conversion of a lost byte-range read lock into a write lock.
  Status Set(InodeId inode, const meta::FileLock& lock);
  // Returns a lock that conflicts with `wanted`. Its owner and pid are 0 if it belongs to another mount.
  Result<std::optional<meta::FileLock>> Conflict(InodeId inode, const meta::FileLock& wanted);
  Result<std::vector<ListedLock>> List(InodeId inode);  // See MetaClient::ListLocks.
  bool Holds(InodeId inode, const std::function<bool(const meta::FileLock&)>& which);
  bool HasLost(InodeId inode);  // See MetaClient::HasLostLock.
  // Releases the locks that `which` selects, atomically with respect to Set. Returns whether there were any.
  bool Release(InodeId inode, const std::function<bool(const meta::FileLock&)>& which);
  // Sends all held locks to a new leader. Locks from an expired session are marked as lost instead.
  Status Replay();
  // Takes `locks` over from the session `predecessor`, which loses all its locks. Call it before Set.
  Status Inherit(uint64_t predecessor, std::span<const HeldLock> locks);
  std::vector<HeldLock> All();

  // Returns the session in which a mutation of `files` must be applied, or 0 if no write lock covers them.
  // Returns kFenced if a write lock on one of them was lost, until its owner releases or reacquires it.
  Result<uint64_t> SessionFor(std::span<const InodeId> files);

 private:
  void MarkLost(InodeId inode, const meta::FileLock& lock) CURVEFS_REQUIRES(mu_);
  bool ForgetLost(InodeId inode, meta::FileLock lock);
  std::vector<meta::FileLock> HeldOrLost(InodeId inode);
  Status SetLocked(InodeId inode, const meta::FileLock& lock) CURVEFS_REQUIRES(request_mu_);
  Status TrySet(InodeId inode, const meta::FileLock& lock, bool* again);
  std::vector<HeldLock> ListHeld() CURVEFS_REQUIRES(mu_);
  void ApplyRequestedRelease() CURVEFS_REQUIRES(mu_);
  uint64_t SyncSession() CURVEFS_REQUIRES(mu_);  // Acquires the CopysetClient's mutex under `mu_`.

  CopysetClient& copyset_;
  const LossWatcher on_loss_;
  // Held during a SetLock call, so that requests are sent in `order_`. Acquired before `mu_`.
  Mutex request_mu_;
  InodeTable& table_ = copyset_.inodes();
  Mutex& mu_ = table_.mu;
  uint64_t order_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t replays_ CURVEFS_GUARDED_BY(mu_) = 0;               // Counts calls to Replay().
  uint64_t session_ CURVEFS_GUARDED_BY(mu_) = 0;               // The session that owns the locks.
  uint64_t predecessor_ CURVEFS_GUARDED_BY(mu_) = 0;           // Not zero while Inherit is running.
  std::optional<HeldLock> requested_ CURVEFS_GUARDED_BY(mu_);  // The SetLock call in progress.
};

}  // namespace curvefs::client
