// ReadLeaseManager grants read leases to clients and recalls them before a conflicting mutation is proposed
// (see docs/design/coherence.md). LeaseTable does the bookkeeping. This class maps batches to leased items,
// bounds client leases by the Raft leader lease, and sends the messages. It also passes committed changes to
// the WatchTable.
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

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "meta/kv/write_batch.h"
#include "meta/model/txn.h"
#include "server/metaserver/delegation/delegation_table.h"
#include "server/metaserver/lease/client_link.h"
#include "server/metaserver/lease/lease_table.h"
#include "server/metaserver/lease/watch_table.h"
#include "server/metaserver/replica/file_system_table.h"
#include "server/metaserver/replica/proposal_queue.h"
#include "server/metaserver/replica/repair_lock_table.h"
#include "server/metaserver/replica/request_mode.h"
#include "server/metaserver/session/session_table.h"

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
  // A lease that a read asks for.
  struct Wanted {
    InodeId inode;
    uint8_t parts = 0;      // A mask of LeaseTable::Part.
    std::string_view name;  // With kNames, one name instead of the listing.
    InodeId covering;       // For a file, its meta::CoveringDirectory.
  };

  // The effect of a batch on leases.
  struct WriteSet {
    LeaseTable::Changes changes;
    std::vector<LeaseTable::Item> dentries;  // The names that the batch writes, as opposed to locks.
    std::vector<LeaseTable::Item> adopted;   // See LeaseTable::Adopt.
    std::vector<std::pair<LeaseTable::Item, Timestamp>> accessed;
    std::vector<WatchTable::File> files;  // The regular files that the batch writes.
    bool update_writer = false;           // The mutating session receives the new values.
    bool reset_writer = false;            // It must drop its cache instead; see RequestMode::on_behalf_of.
  };

  // All arguments must outlive the manager.
  ReadLeaseManager(const ProposalQueue& proposals, const FileSystemTable& file_systems,
                   const RepairLockTable& repair_locks, DelegationTable& delegations, SessionTable& sessions,
                   const Clock& clock);

  // No other leader may have used an epoch at or above `first_epoch`.
  void BecomeLeader(uint64_t first_epoch);
  // Drops all leases, and runs the callbacks that wait for a recall.
  void StepDown();
  // Completes the recalls whose leases have expired. Call it every few milliseconds.
  void Tick();

  // Grants leases to a session, and extends its other leases. Call it
  // from the function that evaluates a read. Grants nothing if `link` is null, because the lease could not be
  // recalled.
  LeaseGrant Grant(FsId fs, uint64_t session, const std::shared_ptr<ClientLink>& link,
                   std::span<const Wanted> wanted);
  // See LeaseTable::AcknowledgeRecall.
  void AcknowledgeRecall(uint64_t session, uint64_t number) { table_.AcknowledgeRecall(session, number); }
  // Call it when a session has ended. If its client has asked for that, also call RemoveSession.
  void FenceSession(uint64_t session);
  void RemoveSession(uint64_t session) { table_.RemoveSession(session); }
  std::vector<uint64_t> SessionsWithUnexpiredLeases() const {
    return table_.SessionsWithUnexpiredLeases(clock_.Steady());
  }

  // Makes the session a watcher of `file`, which is its committed state, and sends the notices on `link`.
  void Watch(FsId fs, uint64_t session, const meta::Inode& file, std::shared_ptr<ClientLink> link);
  WatchTable& watches() { return watches_; }

  // Recalls the leases of other sessions that conflict with `writes`. Returns 0 if the batch may be
  // proposed now. Otherwise returns a recall, which the caller must pass to OnRecallDone.
  uint64_t RecallConflicts(uint64_t session, const WriteSet& writes) {
    return writes.changes.parts.empty() ? 0 : table_.Recall(session, writes.changes, clock_.Steady());
  }
  void OnRecallDone(uint64_t recall, std::function<void()> then) {
    table_.OnRecallDone(recall, std::move(then));
  }

  // Returns an empty set until the first lease of this term is requested, which saves parsing the batch.
  WriteSet WriteSetOf(const kv::WriteBatch& batch, RequestMode mode) const;
  // Bracket a proposal. In between, the items in `writes` cannot be leased. If the batch was committed,
  // EndMutation sends the new values to the session that made the mutation, so that it can keep its leases.
  void BeginMutation(const WriteSet& writes, uint64_t session);
  void EndMutation(const WriteSet& writes, uint64_t session, bool committed);

 private:
  void NarrowEntryChanges(const kv::WriteBatch& batch, WriteSet* writes) const;
  bool GrantPermissions(uint64_t session, const LeaseTable::Item& dir);
  proto::LeaseRecall NewMessage(uint64_t session) const;
  void SendRecall(uint64_t session, uint64_t number, const LeaseTable::Recalled& recalled);
  void SendAccessTimes(const WriteSet& writes);
  void SendUpdate(uint64_t session, const WriteSet& writes);

  const ProposalQueue& proposals_;
  const FileSystemTable& file_systems_;
  const RepairLockTable& repair_locks_;
  DelegationTable& delegations_;
  SessionTable& sessions_;
  const Clock& clock_;

  LeaseTable table_;
  WatchTable watches_;
  std::map<uint64_t, std::shared_ptr<ClientLink>> links_;  // By session.
  // Write sets are computed for the proposals after this one. Unset until the first lease is requested.
  std::optional<uint64_t> tracking_after_;
};

}  // namespace curvefs::metaserver
