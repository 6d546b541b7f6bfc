// WriteLeaseTable records which session holds the write lease of each file system, and holds off other
// sessions (see ADR 0017). WriteLeaseManager grants and revokes the leases.
//
// The holder of a full write lease evaluates operations itself and sends the resulting records. The holder of
// a content lease only defers updates of file data; the leader still evaluates its operations.
//
// The table is filled only on the leader. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>

#include "base/clock.h"
#include "base/ids.h"
#include "base/status.h"
#include "metaserver/lease/client_link.h"
#include "metaserver/replica/request_mode.h"
#include "raft/types.h"

namespace curvefs::metaserver {

class WriteLeaseTable {
 public:
  struct Lease {
    uint64_t session = 0;
    std::shared_ptr<ClientLink> link;
    bool wanted = false;       // Another session is waiting for the lease.
    SteadyTime recalled_at{};  // When the last recall was sent.
    bool acquiring = false;    // The grant is not committed yet.
    bool content = false;      // A new leader learns this from the holder's next request.
  };

  explicit WriteLeaseTable(const Clock& clock) : clock_(clock) {}
  // Sets the copyset id that recall messages carry.
  void set_copyset(raft::GroupId copyset) { copyset_ = copyset; }

  // Returns OK if a request of `session` (0 for none) may run. Otherwise recalls the lease and returns
  // kUnavailable.
  Status AdmitOrRecall(FsId fs, uint64_t session, Origin origin);

  // Returns null if the file system has no write lease.
  const Lease* Find(FsId fs) const;
  Lease* Find(FsId fs);
  bool IsHolder(FsId fs, uint64_t session) const;
  // Returns true if a client evaluates the operations of the file system instead of the leader.
  bool IsEvaluatedByClient(FsId fs) const;
  // Returns the file system whose lease the session holds.
  std::optional<FsId> HeldBy(uint64_t session) const;
  const std::map<FsId, Lease>& leases() const { return leases_; }

  void Put(FsId fs, Lease lease) { leases_[fs] = std::move(lease); }
  void Erase(FsId fs) { leases_.erase(fs); }
  void Clear() { leases_.clear(); }

 private:
  void Recall(Lease* lease);

  const Clock& clock_;
  raft::GroupId copyset_;
  std::map<FsId, Lease> leases_;
};

}  // namespace curvefs::metaserver
