// RepairLockManager grants repair locks, and fences a holder that has stopped responding. The locks are
// persisted in the session records and mirrored in a RepairLockTable.
//
// Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include "server/metaserver/delegation/delegation_table.h"
#include "server/metaserver/replica/file_system_table.h"
#include "server/metaserver/replica/proposal_queue.h"
#include "server/metaserver/replica/read_lease_manager.h"
#include "server/metaserver/replica/repair_lock_table.h"
#include "server/metaserver/replica/session_manager.h"

namespace curvefs::metaserver {

class RepairLockManager {
 public:
  // All arguments must outlive the manager.
  RepairLockManager(RepairLockTable& table, const ProposalQueue& proposals, FileSystemTable& file_systems,
                    ReadLeaseManager& read_leases, DelegationTable& delegations, SessionManager& sessions,
                    const SessionTable& session_table, const Clock& clock)
      : table_(table),
        proposals_(proposals),
        file_systems_(file_systems),
        read_leases_(read_leases),
        delegations_(delegations),
        sessions_(sessions),
        session_table_(session_table),
        clock_(clock) {}

  // Restores the locks from the session table, which must be loaded.
  void BecomeLeader();
  void StepDown() { table_.locks().clear(); }
  // Fences unresponsive holders whose locks are wanted. Call it about once a second on the leader.
  void RunMaintenance();

  // Reserves the file system for `session`. The caller must then persist the lock with meta::SetRepairLock
  // and call Refresh. Fails with kBusy if other clients are using the file system.
  Status Acquire(FsId fs, uint64_t session);
  // Drops the locks that the applied state does not record. `acquired_by` is the session whose attempt to
  // persist a lock has just finished, or 0.
  void Refresh(uint64_t acquired_by = 0);
  bool IsHolder(FsId fs, uint64_t session) const { return table_.IsHolder(fs, session); }

 private:
  RepairLockTable& table_;
  const ProposalQueue& proposals_;
  FileSystemTable& file_systems_;
  ReadLeaseManager& read_leases_;
  DelegationTable& delegations_;
  SessionManager& sessions_;
  const SessionTable& session_table_;
  const Clock& clock_;
};

}  // namespace curvefs::metaserver
