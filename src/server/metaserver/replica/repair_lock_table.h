// RepairLockTable records which session holds the repair lock of each file system, and holds off the other
// sessions. The holder, `curvefs fsck --repair`, writes raw records (see docs/design/metadata.md).
// RepairLockManager grants and revokes the locks.
//
// The table is filled only on the leader. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <map>

#include "common/base/ids.h"
#include "common/base/status.h"
#include "server/metaserver/replica/request_mode.h"

namespace curvefs::metaserver {

class RepairLockTable {
 public:
  struct Lock {
    uint64_t session = 0;
    bool wanted = false;     // A request has been rejected because of the lock.
    bool acquiring = false;  // The grant is not committed yet.
  };

  // Returns kUnavailable if the request must wait for the lock. `session` is 0 for none.
  Status Admit(FsId fs, uint64_t session, RepairLockCheck check = RepairLockCheck::kCheck) {
    const auto found = locks_.find(fs);
    if (check == RepairLockCheck::kSkip || found == locks_.end() || found->second.session == session)
      return {};
    found->second.wanted = true;
    return {Code::kUnavailable, "the file system is being repaired; retry when `curvefs fsck` has finished"};
  }
  bool IsLocked(FsId fs) const { return locks_.contains(fs); }
  bool IsHolder(FsId fs, uint64_t session) const { return IsLocked(fs) && locks_.at(fs).session == session; }
  std::map<FsId, Lock>& locks() { return locks_; }

 private:
  std::map<FsId, Lock> locks_;
};

}  // namespace curvefs::metaserver
