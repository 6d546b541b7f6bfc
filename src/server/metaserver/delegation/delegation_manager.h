// DelegationManager decides which delegations to grant, and fences a holder that does not answer a recall
// (docs/design/coherence.md). DelegationTxn writes the records of one grant or one batch of delegated
// operations.
//
// Not thread-safe; both belong to the event loop of the copyset.
#pragma once

#include <map>
#include <set>

#include "meta/model/delegation.h"
#include "meta/model/txn.h"
#include "server/metaserver/delegation/delegation_table.h"
#include "server/metaserver/replica/file_system_table.h"
#include "server/metaserver/replica/proposal_queue.h"
#include "server/metaserver/replica/session_manager.h"
#include "server/metaserver/session/session_table.h"

namespace curvefs::metaserver {

class DelegationManager {
 public:
  // All arguments must outlive the manager.
  DelegationManager(DelegationTable& table, const ProposalQueue& proposals, FileSystemTable& file_systems,
                    UsageExchange& exchange, SessionManager& sessions, SessionTable& session_table,
                    const Clock& clock)
      : table_(table),
        proposals_(proposals),
        file_systems_(file_systems),
        exchange_(exchange),
        sessions_(sessions),
        session_table_(session_table),
        clock_(clock) {}

  // Resends recalls and fences silent holders. Call it every few milliseconds.
  void Tick();

  // Returns the inode if it may be delegated to `session` now, according to the proposed state. Returns
  // kBusy if it is in use or close to a quota, and kInvalid if it has the wrong type.
  Result<meta::Inode> CheckGrantable(InodeRef inode, bool regular_file, uint64_t session);

  // Bracket a quota change. Nothing is granted in between, because the usage tree has the quota only
  // afterwards.
  void BeginQuotaChange() { ++quota_changes_; }
  void EndQuotaChange() { --quota_changes_; }

  // Returns false for a tenant that is slow to return a delegation. Its delegations then become invalid, so
  // that it can be fenced.
  bool MayRenew(uint64_t session) const;

  // How long a holder may rely on its delegations after it has sent a session renewal that succeeds.
  Duration validity() const { return std::min<Duration>(sessions_.timeout() / 2, std::chrono::seconds(5)); }

  DelegationTable& table() { return table_; }

 private:
  friend class DelegationTxn;

  // How long after its last renewal a holder may be fenced. The margin allows for the drift of both clocks.
  Duration fencing_delay() const { return validity() * 7 / 5; }
  // Returns the age of the oldest recall if the holder has a subtree token, and otherwise zero.
  Duration TenantRecallAge(const DelegationTable::Holder& holder) const;
  bool HasOwnerQuotas(FsId fs);
  // Includes the quotas of the inode's user and group.
  Result<std::vector<QuotaUsage>> QuotasAbove(FsId fs, const meta::Inode& inode);
  // Returns the space under a quota that is neither used nor reserved by sessions other than `session`.
  meta::Allowance Unreserved(FsId fs, const QuotaUsage& quota, uint64_t session) const;
  Result<bool> IsLockedByTransaction(FsId fs, InodeId inode) const;

  DelegationTable& table_;
  const ProposalQueue& proposals_;
  FileSystemTable& file_systems_;
  UsageExchange& exchange_;
  SessionManager& sessions_;
  SessionTable& session_table_;
  const Clock& clock_;
  size_t quota_changes_ = 0;
  std::set<uint64_t> fencing_;                   // Sessions whose end is being committed.
  std::map<InodeRef, SteadyTime> barred_until_;  // The subtrees whose tokens have delayed a recall.
};

// After an error from any method, the caller must discard the transaction.
class DelegationTxn {
 public:
  // `manager` and `txn` must outlive this object.
  DelegationTxn(DelegationManager& manager, meta::Txn& txn, uint64_t session)
      : manager_(manager), txn_(txn), fs_(txn.fs().fs), session_(session) {}

  // Delegates an inode that has passed CheckGrantable. `subtree` is the directory to which the session's
  // token is confined, or 0.
  Result<meta::Delegation> Grant(const meta::Inode& inode, InodeId subtree);
  // Delegates a directory that the session has just created in one of its delegated directories.
  Status GrantNewDirectory(const meta::Inode& dir);
  // Returns kNotPermitted unless the id is reserved for the session and higher than those it has used.
  Status ConsumeInodeId(InodeId inode);
  Status Charge(PartitionId partition, const meta::Allowance& amount);
  // These do nothing for an inode that is not delegated to the session.
  Status Return(InodeId inode);
  Status ReturnAll();

  // Replenishes and stores the accounts that were used, and returns them.
  Result<std::map<PartitionId, meta::DelegationAccount>> Finish();

 private:
  Result<meta::DelegationAccount*> AccountOf(PartitionId partition);
  Result<std::optional<meta::Delegation>> Find(InodeId inode) const;
  void Put(InodeId inode, const meta::Delegation& delegation);
  Status ReplenishInodeIds(PartitionId partition, meta::DelegationAccount* account);
  void ReplenishAllowance(meta::DelegationAccount* account, const meta::Allowance& uncounted);
  const DelegationTable::Holder& holder() const;

  DelegationManager& manager_;
  meta::Txn& txn_;
  const FsId fs_;
  const uint64_t session_;
  std::map<PartitionId, meta::DelegationAccount> accounts_;
  std::map<PartitionId, meta::Allowance> charged_;
  // How this transaction changes the number of the session's delegations, and of those under a quota.
  int64_t added_ = 0, added_under_quota_ = 0;
};

}  // namespace curvefs::metaserver
