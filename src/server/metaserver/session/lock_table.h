// LockTable holds the advisory locks of a copyset, in the leader's memory. A lock belongs to a session and is
// released when the session ends. After a failover, each session replays the locks that it holds.
//
// Each lock request carries an `order` that increases within its session. A request that arrives after a
// later one is stale and fails with kBusy.
//
// Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <span>
#include <tuple>
#include <utility>
#include <vector>

#include "common/base/status.h"
#include "meta/model/file_locks.h"
#include "server/metaserver/session/session_table.h"

namespace curvefs::metaserver {

class LockTable {
 public:
  void Clear();
  // Clears the table on a new leader, and notes that these sessions have yet to replay their locks.
  void ExpectReplay(const std::vector<SessionTable::Info>& sessions);
  bool awaiting_replay() const { return awaiting_replay_ > 0; }
  std::vector<uint64_t> AwaitedSessions() const;
  // Stops waiting for a session that has replayed its locks, or has none.
  void FinishReplay(uint64_t session);
  void RemoveSession(uint64_t session);

  // Acquires, converts or releases a lock. Fails with kWouldBlock on a conflict, with kUnavailable if the
  // session has not replayed its locks yet, and with kNoMemory at a limit, even for an unlock that would
  // split a range. For fairness, the last holder of an append lock also gets kWouldBlock while other sessions
  // have been waiting for it.
  Status Set(uint64_t order, OpenFile file, const meta::FileLock& lock, SteadyTime now = {});
  // Replaces all locks of the session with `held`. Returns the indexes of the locks that another session has
  // acquired in the meantime.
  Result<std::vector<size_t>> Replay(uint64_t session, uint64_t order,
                                     const std::vector<std::pair<OpenFile, meta::FileLock>>& held);
  // Returns a lock that conflicts with `wanted`, or null.
  const meta::FileLock* Conflict(OpenFile file, const meta::FileLock& wanted) const;
  size_t size() const;
  size_t CountHeldBy(uint64_t session) const;
  std::span<const meta::FileLock> LocksOf(OpenFile file) const;  // Valid until the table changes.
  // Clients wait for a lock by repeating their request. Returns the requests that are being repeated, each
  // with the time since the first.
  std::vector<std::pair<meta::FileLock, Duration>> WaitersOf(OpenFile file, SteadyTime now) const;
  // Returns true if another session holds a lock in the file system, or has yet to replay its locks.
  bool HeldByOthers(uint64_t session, FsId fs) const;

 private:
  struct Holder {
    uint64_t order = 0;  // The order of its last request.
    bool must_replay = false;
    std::set<OpenFile> files;
    size_t locks = 0;
  };
  struct Waiters {
    uint64_t last_holder = 0;  // The session that held the lock when the wait began.
    SteadyTime first, last;    // The times of the first and the latest denied request.
  };
  struct Denied {
    meta::FileLock lock;
    SteadyTime first, last;
  };
  Status TrySet(uint64_t order, OpenFile file, const meta::FileLock& lock, SteadyTime now);
  bool MayAppend(OpenFile file, const meta::FileLock& lock, SteadyTime now);
  Status CheckOrder(Holder* holder, uint64_t order) const;
  void ApplyLock(Holder* holder, OpenFile file, const meta::FileLock& lock);
  void DropAll(uint64_t session, Holder* holder);

  std::map<uint64_t, Holder> holders_;
  std::map<OpenFile, meta::FileLocks> files_;
  std::map<OpenFile, Waiters> append_waiters_;
  // The last request of each owner, if it was denied. The key is {file, session, owner, kind}.
  std::map<std::tuple<OpenFile, uint64_t, uint64_t, meta::LockKind>, Denied> denied_;
  SteadyTime denied_pruned_at_{};
  size_t awaiting_replay_ = 0;
};

}  // namespace curvefs::metaserver
