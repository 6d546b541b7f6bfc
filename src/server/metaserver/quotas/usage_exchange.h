// UsageExchange connects a copyset's leader to those of the other copysets of its file systems, so that
// usage, quotas and subtree tokens cover the whole tree. It owns a UsageSubscriber and a UsageAuthority for
// each file system that spans several copysets, and holds the requests that wait for them. See
// docs/design/metadata.md.
//
// For any file system with quotas, it also delays growth until the leader has counted the usage. Not
// thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <set>
#include <span>
#include <string>
#include <vector>

#include "meta/model/subtree.h"
#include "server/metaserver/delegation/delegation_table.h"
#include "server/metaserver/quotas/peer_copysets.h"
#include "server/metaserver/replica/file_system_table.h"

namespace curvefs::metaserver {

class UsageExchange {
 public:
  // `peers` is null in a cluster without an MDS. The references must outlive this object.
  UsageExchange(std::shared_ptr<PeerCopysets> peers, const ProposalQueue& proposals,
                FileSystemTable& file_systems, DelegationTable& delegations, const Clock& clock);
  ~UsageExchange();

  void BecomeLeader(raft::Term term);
  void StepDown();  // Fails the waiting requests with kNotLeader.
  void Tick();      // Call it every few milliseconds.
  // Starts the exchange for each file system that has gained a copyset. Call it about once a second.
  void Activate();
  // Call it with the changes of a proposed mutation, before the usage counters apply them.
  void BeforeApply(FsId fs, std::span<const meta::UsageChange> changes);
  void AfterCommit(FsId fs);
  void Serve(const proto::SyncUsageRequest& request, const SyncDone& done);

  // ---- The evaluation of a request. A method that returns kUnavailable makes the request wait.

  void BeginEvaluation() { blocked_ = false; }
  // Returns the tree beyond this copyset, or null if the file system has no other copyset.
  meta::RemoteTree* remote_tree(FsId fs);
  // Returns kUnavailable until the usage that other copysets have below this one's subjects is known.
  Status CheckUsageComplete(FsId fs);
  // Returns nullopt if the caller must allocate the ids from the partition's own counter.
  Result<std::optional<ObjectId>> AllocateObjectIds(FsId fs, uint32_t count);
  // Checks the quotas for the `changes` of a prepared transaction, and reserves their growth for as long as
  // the record `intent_key` exists. `finished` is the state after the transaction.
  Status ReserveQuotas(const meta::Txn& finished, std::span<const meta::UsageChange> changes,
                       const std::string& intent_key);
  // Returns kUnavailable if the cluster has an MDS, and no copyset is known to hold the partition.
  Status CheckPartitionKnown(FsId fs, PartitionId partition);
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

  Incarnation* Current(FsId fs);  // Returns null if the exchange is not active for the file system.
  void PumpAll();
  bool Admit(const meta::Txn& txn, std::span<const meta::UsageChange> changes);
  Status Block();
  void Advance();
  void AwaitRounds(FsId fs, std::vector<InodeId> subjects, std::function<void(Status)> done);

  const std::shared_ptr<PeerCopysets> peers_;
  const ProposalQueue& proposals_;
  FileSystemTable& file_systems_;
  DelegationTable& delegations_;
  const Clock& clock_;

  uint64_t last_incarnation_ = 0;
  // The file systems that span several copysets. An entry is null until its usage is tracked. Callbacks hold
  // weak references.
  std::map<FsId, std::shared_ptr<Incarnation>> active_;
  bool blocked_ = false, wake_ = false, advancing_ = false;
  bool polling_ = false;  // A waiter depends on something that does not wake it, so the next tick does.
  std::set<FsId> awaited_counts_;  // Waiters need the usage of these file systems.
  std::vector<Waiter> waiters_;
};

}  // namespace curvefs::metaserver
