// LockTable: what the leader of a copyset knows of advisory locks. Like open files they are in its memory,
// and a session's: they go when it ends, and after a change of leader sessions say again what they hold.
//
// The lock requests of a session are numbered upwards, and a client has one under way at a time: one that
// comes after a later one is late, and refused with kBusy. Not thread-safe: the copyset's loop owns it.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <utility>
#include <vector>

#include "base/status.h"
#include "meta/file_locks.h"
#include "metaserver/session/session_table.h"

namespace curvefs::metaserver {

class LockTable {
 public:
  void Clear();  // leads no more
  // A new leader: these sessions may hold locks that it has not heard of.
  void Expect(const std::vector<SessionTable::Info>& sessions);
  bool expecting() const { return expected_ > 0; }
  void Ended(uint64_t session);

  // kWouldBlock: somebody else has it. kNoMemory: there are too many, also if giving back a part would make
  // two of one. kUnavailable: say again first.
  // The lock to append is also refused to who had it last, while others have asked for it for a while.
  Status Set(uint64_t order, OpenFile file, const meta::FileLock& lock, SteadyTime now = {});
  // All that the session holds: in the place of what was known of it. Returns which of them somebody else has
  // got meanwhile, by index.
  Result<std::vector<size_t>> SayAgain(uint64_t session, uint64_t order,
                                       const std::vector<std::pair<OpenFile, meta::FileLock>>& held);
  // Who is in the way; null: nobody.
  const meta::FileLock* Conflict(OpenFile file, const meta::FileLock& wanted) const;
  size_t size() const;
  // Somebody else than that session holds a lock on a file of the file system, or may.
  bool HeldBesides(uint64_t session, FsId fs) const;

 private:
  struct Holder {
    uint64_t order = 0;     // of the last request
    bool expected = false;  // to say again
    std::set<OpenFile> files;
    size_t locks = 0;
  };
  struct Waiters {
    uint64_t behind = 0;     // the session that had the lock
    SteadyTime first, last;  // when they asked
  };
  bool MayAppend(OpenFile file, const meta::FileLock& lock, SteadyTime now);
  Status Number(Holder* holder, uint64_t order) const;
  void Change(Holder* holder, OpenFile file, const meta::FileLock& lock);
  void DropAll(uint64_t session, Holder* holder);

  std::map<uint64_t, Holder> holders_;
  std::map<OpenFile, meta::FileLocks> files_;
  std::map<OpenFile, Waiters> append_waiters_;
  size_t expected_ = 0;
};

}  // namespace curvefs::metaserver
