// UsageExchange connects a copyset's leader to those of the other copysets of its file system, so that usage,
// quotas and subtree tokens cover the whole tree. It owns a UsageSubscriber and a UsageAuthority, and holds
// the requests that wait for them. See ADR 0046.
//
// It is inactive, and admits everything, unless the file system spans several copysets. Not thread-safe; it
// belongs to the event loop of the copyset.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <vector>

#include "meta/subtree.h"
#include "metaserver/delegation/delegation_table.h"
#include "metaserver/replica/file_system_table.h"
#include "metaserver/sharing/peer_copysets.h"

namespace curvefs::metaserver {

class UsageExchange final : private meta::RemoteTree {
 public:
  // `peers` is null in a cluster without an MDS. The references must outlive this object.
  UsageExchange(std::shared_ptr<PeerCopysets> peers, const ProposalQueue& proposals,
                FileSystemTable& file_systems, DelegationTable& delegations, const Clock& clock);
  ~UsageExchange() override;

  void BecomeLeader(raft::Term term);
  void StepDown();  // Fails the waiting requests with kNotLeader.
  void Tick();      // Call it every few milliseconds.
  // Becomes active if the file system has gained a copyset. Call it about once a second.
  void Activate();
  void AfterCommit();
  void Serve(const proto::SyncUsageRequest& request, const SyncDone& done);

  // ---- The evaluation of a request. A method that returns kUnavailable makes the request wait.

  void BeginEvaluation() { blocked_ = false; }
  // Returns the tree beyond this copyset, or null if the exchange is inactive.
  meta::RemoteTree* remote_tree(FsId fs);
  // Returns kUnavailable until the usage that other copysets have below this one's subjects is known.
  Status CheckUsageComplete(FsId fs);
  // Returns nullopt if the caller must allocate the ids from the partition's own counter.
  Result<std::optional<ObjectId>> AllocateObjectIds(FsId fs, uint32_t count);
  // Checks the quotas for changes that are not the request's own mutation. It does not reserve anything.
  Status CheckQuotas(meta::Txn& txn);
  // Returns whether a transaction has committed, or nullopt if its coordinator has no decision.
  Result<std::optional<bool>> FindOutcome(FsId fs, PartitionId coordinator, const meta::TransactionId& id);
  // Returns true if the request must call Wait and start over. `txn` is null unless it is a successful
  // mutation that is not covered by the allowance of a delegation.
  bool MustWait(const meta::Txn* txn);
  // Calls `then` later: with OK if the request should be evaluated again, and otherwise with its error.
  void Wait(std::function<void(Status)> then);

  // Returns false while the quotas that apply to `inode` are unknown or changing.
  bool MayDelegate(FsId fs, const meta::Inode& inode);
  // Calls `done` once the other copysets enforce the subject's new quota, or with kNotLeader.
  void AnnounceQuota(FsId fs, InodeId subject, std::function<void(Status)> done);

 private:
  class Incarnation;
  struct Waiter {
    SteadyTime deadline;
    std::function<void(Status)> then;
  };

  // meta::RemoteTree:
  bool IsRemote(InodeId inode) override;
  Result<InodeId> ParentOf(InodeId dir) override;
  Result<InodeId> Lookup(InodeId inode, std::string_view name) override;

  Incarnation* Current(FsId fs);
  bool Admit(Incarnation& current, const meta::Txn& txn);
  std::optional<bool> LocalOutcome(FsId fs, PartitionId coordinator, const meta::TransactionId& id) const;
  Status Block();
  void Advance();
  void AwaitRounds(FsId fs, std::vector<InodeId> subjects, std::function<void(Status)> done);

  const std::shared_ptr<PeerCopysets> peers_;
  const ProposalQueue& proposals_;
  FileSystemTable& file_systems_;
  DelegationTable& delegations_;
  const Clock& clock_;

  uint64_t last_incarnation_ = 0;
  bool active_ = false;
  std::shared_ptr<Incarnation> current_;  // Callbacks hold weak references.
  bool blocked_ = false, wake_ = false, advancing_ = false;
  std::vector<Waiter> waiters_;
  std::map<InodeId, meta::Allowance> denied_;  // Valid until the waiters have been evaluated.
};

}  // namespace curvefs::metaserver
