// ReadLeaseManager grants read leases to clients and recalls them before a conflicting mutation is proposed
// (see ADR 0013). LeaseTable does the bookkeeping. This class maps batches to leased items, bounds client
// leases by the Raft leader lease, and sends the messages.
//
// It has state only on the leader. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/ids.h"
#include "kv/write_batch.h"
#include "meta/txn.h"
#include "metaserver/lease/client_link.h"
#include "metaserver/lease/lease_table.h"
#include "metaserver/replica/file_system_table.h"
#include "metaserver/replica/proposal_queue.h"
#include "metaserver/replica/write_lease_table.h"
#include "metaserver/session/session_table.h"

namespace curvefs::proto {
class LeaseRecall;
}

namespace curvefs::metaserver {

class ReadLeaseManager {
 public:
  struct LeaseGrant {
    uint64_t epoch = 0;         // 0 means that nothing was granted.
    Duration time{};            // Measured from when the client sent the request.
    std::vector<InodeId> busy;  // The inodes that the client must not cache.
  };
  // The leasable items that a batch modifies.
  struct WriteSet {
    LeaseTable::Parts parts;
    std::vector<std::pair<LeaseTable::Item, std::string>> dentries;  // The directory and the name.
  };

  // All arguments must outlive the manager.
  ReadLeaseManager(const ProposalQueue& proposals, const FileSystemTable& file_systems,
                   const WriteLeaseTable& write_leases, SessionTable& sessions, const Clock& clock);

  // No other leader may have used an epoch at or above `first_epoch`.
  void BecomeLeader(uint64_t first_epoch);
  // Drops all leases, and runs the callbacks that wait for a recall.
  void StepDown();
  // Completes the recalls whose leases have expired. Call it every few milliseconds.
  void Tick();

  // Leases the given parts (LeaseTable::Part) of inodes to a session, and extends its other leases. Call it
  // from the function that evaluates a read. Grants nothing if `link` is null, because the lease could not be
  // recalled.
  LeaseGrant Grant(FsId fs, uint64_t session, const std::shared_ptr<ClientLink>& link,
                   std::span<const std::pair<InodeId, uint8_t>> parts);
  // Records that the client has processed recall `number`. Its kernel may use cached dentries of directories
  // for another `dentry_ttl`.
  void AcknowledgeRecall(uint64_t session, uint64_t number, Duration dentry_ttl);
  // Drops the leases of a session without notifying it.
  void DropLeases(uint64_t session) { table_.RemoveSession(session); }
  void RemoveSession(uint64_t session);
  // Returns true if any other session has an unexpired lease.
  bool InUseByOthers(uint64_t session) const { return table_.InUseByOthers(session, clock_.Steady()); }

  // Recalls the leases of other sessions that conflict with `txn`. Returns 0 if the transaction may be
  // proposed now. Otherwise returns a recall, which the caller must pass to OnRecallDone.
  uint64_t RecallConflicts(uint64_t session, meta::Txn& txn);
  void OnRecallDone(uint64_t recall, std::function<void()> then) {
    table_.OnRecallDone(recall, std::move(then));
  }

  // Returns an empty set until the first lease of this term is requested, which saves parsing the batch.
  WriteSet WriteSetOf(const kv::WriteBatch& batch) const;
  // Bracket a proposal. In between, the items in `writes` cannot be leased. If the batch was committed,
  // EndMutation sends the new values to the session that made the mutation, so that it can keep its leases.
  void BeginMutation(const WriteSet& writes) { table_.BeginMutation(writes.parts); }
  void EndMutation(const WriteSet& writes, uint64_t session, bool committed);

 private:
  proto::LeaseRecall NewMessage(uint64_t session) const;
  void SendRecall(uint64_t session, uint64_t number, const LeaseTable::Parts& recalled, bool all);
  void SendUpdate(uint64_t session, const WriteSet& writes);

  const ProposalQueue& proposals_;
  const FileSystemTable& file_systems_;
  const WriteLeaseTable& write_leases_;
  SessionTable& sessions_;
  const Clock& clock_;

  LeaseTable table_;
  std::map<uint64_t, std::shared_ptr<ClientLink>> links_;  // By session.
  // Write sets are computed for the proposals after this one. Unset until the first lease is requested.
  std::optional<uint64_t> tracking_after_;
};

}  // namespace curvefs::metaserver
