// LockQueue holds blocking lock requests (SETLKW) until they can be granted.
//
// They must not wait in workers: if all workers waited, none could serve the unlock. Instead one task retries
// for all waiters, with a backoff of up to 50 ms, and immediately after a local unlock. The queue also tracks
// interrupted requests, and detects deadlocks among the processes of this mount, failing one of them with
// EDEADLK. Thread-safe.
#pragma once

#include <atomic>
#include <deque>
#include <list>
#include <vector>

#include "client/fuse/closing_handles.h"
#include "client/fuse/decode.h"
#include "client/fuse/page_dropper.h"
#include "client/fuse/reply.h"
#include "client/vfs/vfs.h"
#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/error_numbers.h"
#include "common/base/mutex.h"

namespace curvefs::fuse {

class LockQueue {
 public:
  struct Waiter {
    uint64_t unique;
    InodeId inode;
    SetLock op;
    int fd;  // The descriptor that delivered the request.
  };

  // `unmounted` is set when the mount has ended, and stops waits for unreachable servers.
  LockQueue(vfs::Vfs& vfs, PageDropper& pages, const ClosingHandles& closing,
            const std::atomic<bool>& unmounted)
      : vfs_(vfs), pages_(pages), closing_(closing), unmounted_(unmounted) {}
  ~LockQueue() { Stop(); }

  // Queues request `unique`, and replies when it is granted, fails or is interrupted. The queue is bounded
  // because each entry has a blocked process.
  void Post(uint64_t unique, InodeId inode, const SetLock& op, Responder reply);
  // Replies to a successful lock request, after invalidating pages that the previous holder may have made
  // stale.
  void Grant(InodeId inode, Responder reply);
  // Fails the request with EINTR if it is queued, or when it is queued shortly afterwards.
  void Interrupt(uint64_t unique);
  // Returns whether Interrupt was recently called for this request, which is not a queued lock request.
  bool WasInterrupted(uint64_t unique);
  // Retries all waiters now. Call after locks were released.
  void Wake();
  // While paused, no attempt begins. Returns false if one is in progress.
  bool SetPaused(bool paused);
  std::vector<Waiter> Waiters();

  // Waits for an attempt in progress. Queued requests get no reply. Idempotent.
  void Stop();

 private:
  struct Job {
    uint64_t unique;
    InodeId inode;
    SetLock op;
    Responder reply;
    SteadyTime next;
    Duration pause;
    bool interrupted = false;
    // The owner of a conflicting lock, or kRemoteOwner if it is on another mount.
    uint64_t blocked_by = kUnknown;
  };
  static constexpr uint64_t kUnknown = 0, kRemoteOwner = ~uint64_t{0};
  void AttemptDueJobs();
  // Returns whether the wait-for chain that starts at `job` leads back to its owner.
  bool IsDeadlocked(const Job& job) const CURVEFS_REQUIRES(mu_);

  vfs::Vfs& vfs_;
  PageDropper& pages_;
  const ClosingHandles& closing_;
  const std::atomic<bool>& unmounted_;
  Mutex mu_;
  std::list<Job> jobs_ CURVEFS_GUARDED_BY(mu_);
  // Recent interrupts of requests that were not queued.
  std::deque<uint64_t> recent_interrupts_ CURVEFS_GUARDED_BY(mu_);
  const Job* attempting_ CURVEFS_GUARDED_BY(mu_) = nullptr;  // The job that `task_` is attempting.
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false, paused_ CURVEFS_GUARDED_BY(mu_) = false;
  DeferredTask task_{[this] { AttemptDueJobs(); }};
};

// Like ToErrno(), for fcntl(2) and flock(2), which report an exhausted lock table as ENOLCK.
inline int LockErrno(const Status& status) {
  return status.code() == Code::kNoMemory ? ENOLCK : ToErrno(status.code());
}

}  // namespace curvefs::fuse
