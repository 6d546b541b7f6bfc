// WriteLeaseManager grants write leases, and revokes them from clients that do not answer a recall (see ADR
// 0017). The leases are persisted in the session records and mirrored in a WriteLeaseTable.
//
// Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <cstdint>
#include <memory>

#include "base/clock.h"
#include "base/ids.h"
#include "base/status.h"
#include "metaserver/lease/client_link.h"
#include "metaserver/replica/file_system_table.h"
#include "metaserver/replica/proposal_queue.h"
#include "metaserver/replica/read_lease_manager.h"
#include "metaserver/replica/request_pipeline.h"
#include "metaserver/replica/session_manager.h"
#include "metaserver/replica/write_lease_table.h"
#include "metaserver/session/session_table.h"

namespace curvefs::metaserver {

class WriteLeaseManager {
 public:
  // All arguments must outlive the manager.
  WriteLeaseManager(WriteLeaseTable& table, RequestPipeline& pipeline, const ProposalQueue& proposals,
                    FileSystemTable& file_systems, ReadLeaseManager& read_leases, SessionManager& sessions,
                    const SessionTable& session_table, const Clock& clock)
      : table_(table),
        pipeline_(pipeline),
        proposals_(proposals),
        file_systems_(file_systems),
        read_leases_(read_leases),
        sessions_(sessions),
        session_table_(session_table),
        clock_(clock) {}

  // Restores the leases from the session table, which must be loaded.
  void BecomeLeader();
  void StepDown() { table_.Clear(); }
  // Revokes recalled leases whose holders are unresponsive. Call it about once a second on the leader.
  void RevokeExpired();

  // Reserves the file system for `session`; recalls go to `link`. The caller must then persist the lease with
  // meta::SetWriteLease and call Refresh. `repairs` allows a lease on a file system with quotas. `content`
  // requests only a content lease. Fails with kBusy if the lease cannot be granted now.
  Status Acquire(FsId fs, uint64_t session, const std::shared_ptr<ClientLink>& link, bool repairs,
                 bool content);
  // Drops the leases that the applied state does not record. `acquired_by` is the session whose attempt to
  // persist a lease has just finished, or 0.
  void Refresh(uint64_t acquired_by = 0);

  bool IsHolder(FsId fs, uint64_t session) const { return table_.IsHolder(fs, session); }
  // Records a request from the holder. Returns true if another session is waiting for the lease.
  bool TouchHolder(FsId fs, uint64_t session, const std::shared_ptr<ClientLink>& link, bool content);
  // How long the holder may rely on the lease after it has sent a request that succeeds.
  Duration lease_time(bool content = false) const { return sessions_.timeout() / (content ? 15 : 6); }

 private:
  void RevokeContentLease(FsId fs, uint64_t session);

  WriteLeaseTable& table_;
  RequestPipeline& pipeline_;
  const ProposalQueue& proposals_;
  FileSystemTable& file_systems_;
  ReadLeaseManager& read_leases_;
  SessionManager& sessions_;
  const SessionTable& session_table_;
  const Clock& clock_;
};

}  // namespace curvefs::metaserver
