// DelegationState is what a mount knows about its delegations in one copyset: which it holds, the records
// that they cover, the queue of its operations, and what it may consume (docs/design/coherence.md). It
// evaluates operations and builds batches, but does no I/O and never waits. Delegations (delegations.h)
// drives it.
//
// Invariants:
//  - Every node belongs to a delegation in delegations_ that is not kAcquiring.
//  - Every deferred file has a node.
//  - A delegation becomes kReturning only in a batch that includes all operations that used it, and only if
//    none of its files is deferred.
//
// Not thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>
#include <absl/container/flat_hash_set.h>

#include <functional>
#include <list>
#include <map>
#include <set>
#include <span>
#include <string>
#include <vector>

#include "client/meta/delegation/delegated_records.h"
#include "client/meta/delegation/operation_queue.h"
#include "client/meta/meta_client.h"
#include "meta/model/ops/descriptor.h"
#include "meta/model/txn.h"
#include "meta/proto/meta_methods.h"

namespace curvefs::client {

// A mutation that may be evaluated under delegations.
struct DelegableMutation {
  enum class Kind {
    kMetadata,
    kFileData,    // Modifies the data of the first operand, whose flush lock the caller may hold.
    kAppend,      // Commits the dirty data of all operands.
    kBackground,  // An access time or a compaction. It neither acquires nor retains a delegation.
    kProbe,       // Writes nothing. It only makes sure that the first operand, a file, is covered.
  };
  Kind kind = Kind::kMetadata;
  proto::MetaCall method{};
  // The inodes that the mutation names, starting with the one that it is routed by.
  std::span<const meta::Operand> operands;
  // Evaluates the mutation and stores its result for the caller. It may run several times, under a mutex.
  std::function<Status(meta::Txn&)> evaluate;
  // Returns the request that has the same effect as the last evaluation.
  std::function<std::string()> encode;
};

class DelegationState {
 public:
  enum class Phase {
    kAcquiring,
    kHeld,
    kDraining,  // It will be returned. Mutations wait, unless the return is itself waiting for deferred data.
    kReturning,  // The return is in flight, so other mounts may be modifying the inode.
  };
  struct Delegation {
    Phase phase = Phase::kAcquiring;
    // False for a file that this mount has deleted. The leader protects it only until that is committed.
    bool granted = true;
    bool under_quota = false;
    InodeId parent;              // For a file, its meta::CoveringDirectory.
    uint64_t last_position = 0;  // Of the last queue entry that used it.
    uint64_t operations = 0;
    SteadyTime used_at{};
    SteadyTime recalled_at{};  // Zero unless the leader has recalled it.
    // The covered files whose pages other mounts cache. Those mounts learn about a change from its commit.
    absl::flat_hash_set<InodeId> watched;
  };

  // The outcome of an evaluation.
  struct Attempt {
    enum class Result {
      kDone,
      kMissingRange,  // Fetch `range` and try again.
      kMissingInode,  // `inode` has no node.
      kMustWait,      // The delegation on `inode` is being returned.
      kNeedsAccount,  // Inode ids or the quota allowance are used up. The next reply may bring more.
      kNotDelegable,
    };
    Result result = Result::kDone;
    InodeId inode;
    DelegatedRecords::Range range;
    absl::InlinedVector<InodeId, 4> used;  // The delegations that the evaluation read.
  };

  // Protects a read from the leader against nodes that are dropped while it is in flight.
  struct PendingRead {
    absl::flat_hash_set<InodeId> dropped;
    bool cancelled = false;
  };

  struct Batch {
    proto::ApplyOperationsRequest request;
    size_t reported_operations = 0;  // Those whose loss would be reported.
    std::vector<InodeId> returned;   // Includes those that are not `granted`.
  };

  DelegationState(FsId fs, InodeTable& table)
      : context_{.fs = fs, .track_usage = true}, records_(fs, table) {}

  // Evaluates a mutation. With kDone, its writes are applied and it is queued, unless it has failed.
  Attempt Mutate(const DelegableMutation& mutation, Timestamp time, SteadyTime now);
  // Returns whether the caller of the mutation may hold the flush lock of a deferred file. It must then not
  // wait for the queue or for a return, because those wait for that file.
  bool BlocksDeferredData(const DelegableMutation& mutation) const;
  // Evaluates a read. A missing inode is an error for `read` to handle, and does not affect the attempt.
  Attempt Read(const std::function<void(const meta::Reader&)>& read) const;
  // Records that the dirty data of a file with a node must be committed before its delegation is returned.
  void Defer(InodeId file, SteadyTime now);

  // Returns null if there is none. The pointer is valid until a delegation is added or removed.
  Delegation* Find(InodeId inode);
  const absl::flat_hash_map<InodeId, Delegation>& delegations() const { return delegations_; }
  void BeginAcquire(InodeId inode) { CURVEFS_CHECK(delegations_.try_emplace(inode).second); }
  // Completes an acquisition. `grant` is null if it has failed. Returns kIo if the reply is malformed.
  Status EndAcquire(InodeId inode, const proto::AcquireDelegationResponse* grant, const PendingRead& read,
                    SteadyTime now);
  // Starts to return a delegation that is kHeld. If the inode has none, the leader may still believe so, and
  // gets a return too.
  void Drain(InodeId inode);

  // Bracket a request for records.
  std::list<PendingRead>::iterator BeginRead() { return reads_.emplace(reads_.end()); }
  void EndRead(std::list<PendingRead>::iterator read) { reads_.erase(read); }
  // Caches records from the leader. Returns kIo if they are malformed.
  Status Learn(const proto::DelegatedRange& range, const PendingRead& read);

  // Returns the draining delegations that a batch ending at `position` can return, in ascending order.
  std::vector<InodeId> Returnable(uint64_t position);
  // Builds the next batch. Without `with_operations`, it only returns delegations.
  Batch TakeBatch(bool with_operations);
  // Completes the batch. Returns the inodes whose nodes were dropped.
  std::vector<InodeId> NoteCommitted(const Batch& batch, const proto::ApplyOperationsResponse& response);
  // Drops everything but acquisitions in flight. Returns the number of lost entries of the queue, and adds
  // the inodes that they had modified to `losses`.
  size_t Clear(std::vector<SessionLoss>* losses);
  // Implements Delegations::HeadroomBytes.
  std::optional<int64_t> HeadroomBytes(InodeId file) const;

  const DelegatedRecords& records() const { return records_; }
  OperationQueue& queue() { return queue_; }

 private:
  struct Account {
    meta::DelegationAccount latest;  // From the leader.
    uint64_t next_inode = 0;         // The lowest counter that this mount may still use.
    meta::Allowance charged;         // Includes the operations that are not committed yet.
    InodeId NextInode(PartitionId partition) const;
  };
  // An inode that a mutation writes, and the delegation that covers it afterwards.
  using WrittenInodes = absl::InlinedVector<std::pair<meta::Inode, InodeId>, 4>;

  bool IsUsable(InodeId delegation, bool while_draining) const;
  InodeId DelegationFor(const meta::Inode& inode) const;
  bool CollectInodes(const kv::WriteBatch& writes, WrittenInodes* written) const;
  meta::Allowance ChargeOf(const meta::Txn& txn, const WrittenInodes& written) const;
  void Apply(const DelegableMutation& mutation, QueuedOperation operation, const kv::WriteBatch& writes,
             WrittenInodes written, const Attempt& attempt, SteadyTime now);
  void UpdateAccount(const proto::DelegationAccount& account);

  meta::FsContext context_;
  DelegatedRecords records_;
  OperationQueue queue_;
  absl::flat_hash_map<InodeId, Delegation> delegations_;
  std::set<InodeId> draining_;
  std::map<PartitionId, Account> accounts_;
  std::list<PendingRead> reads_;
};

}  // namespace curvefs::client
