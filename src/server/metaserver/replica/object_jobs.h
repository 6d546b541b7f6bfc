// Clients, which include the maintenance service, delete freed objects, repack underused packs and reclaim
// volume space. ObjectJobs assigns the first two jobs to one session per file system, to avoid duplicate
// work, and decides when space may be reclaimed.
//
// It has state only on the leader. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <map>
#include <utility>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/kv/view.h"
#include "meta/model/txn.h"
#include "store/object_store.h"

namespace curvefs::metaserver {

class ObjectJobs {
 public:
  enum class Job { kDelete, kRepack };
  // A session loses a job when it ends, or if it does not renew its claim for this long.
  static constexpr Duration kClaimTime = std::chrono::seconds(30);

  // `applied_state` and `clock` must outlive this object.
  ObjectJobs(const kv::View& applied_state, const Clock& clock) : state_(applied_state), clock_(clock) {}

  // Claims the job or renews the claim. Returns false if another session has it.
  bool Claim(uint64_t session, FsId fs, Job job);
  // Returns up to `max` freed objects for the session to delete, and claims kDelete if there are any. Returns
  // none if another session has that job.
  Result<std::vector<store::ObjectName>> ListFreed(uint64_t session, FsId fs, size_t max);
  // Returns the owner of volume space in the partition that a client may reclaim now, or 0. That is
  // meta::kReleasedOwner, or a session that this leader has known to be over for the quarantine period.
  Result<uint64_t> FindReclaimableOwner(const meta::Reader& reader, PartitionId partition);
  void Clear() {
    claims_.clear();
    ended_.clear();
  }

 private:
  struct Owner {
    uint64_t session = 0;
    SteadyTime until{};
  };

  const kv::View& state_;
  const Clock& clock_;
  std::map<std::pair<FsId, Job>, Owner> claims_;
  // For each partition, when each session with a reservation was first seen to have ended.
  std::map<std::pair<FsId, PartitionId>, std::map<uint64_t, SteadyTime>> ended_;
};

}  // namespace curvefs::metaserver
