// Metaservers have no access to the data store, so clients delete freed objects and repack underused packs.
// ObjectJobs assigns each of these jobs to one session per file system, to avoid duplicate work.
//
// It has state only on the leader. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <map>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/ids.h"
#include "base/status.h"
#include "kv/view.h"
#include "object/object_store.h"

namespace curvefs::metaserver {

class ObjectJobs {
 public:
  enum class Job { kDelete, kRepack };
  // A session loses a job if it does not renew its claim for this long.
  static constexpr Duration kClaimTime = std::chrono::seconds(30);

  // `applied_state` and `clock` must outlive this object.
  ObjectJobs(const kv::View& applied_state, const Clock& clock) : state_(applied_state), clock_(clock) {}

  // Claims the job or renews the claim. Returns false if another session has it.
  bool Claim(uint64_t session, FsId fs, Job job);
  // Returns up to `max` freed objects for the session to delete, and claims kDelete if there are any. Returns
  // none if another session has that job.
  Result<std::vector<object::ObjectName>> ListFreed(uint64_t session, FsId fs, size_t max);
  void Clear() { claims_.clear(); }

 private:
  struct Owner {
    uint64_t session = 0;
    SteadyTime until{};
  };

  const kv::View& state_;
  const Clock& clock_;
  std::map<std::pair<FsId, Job>, Owner> claims_;
};

}  // namespace curvefs::metaserver
