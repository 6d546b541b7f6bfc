// OrphanPurger deletes orphans, which are inodes that have lost their last link. The standalone copyset and
// the replicated copyset both use it.
//
// A large file has too many records for one transaction, so the purger divides the work into steps. It does
// not commit anything itself. Its owner runs this loop, synchronously or asynchronously:
//
//   for (const OrphanPurger::Step& step : purger.NextBatch()) {
//     Result<bool> gone = Mutate([&](meta::Txn& txn) { return step.Run(txn); });
//     purger.FinishStep(step, gone);
//   }
//
// The queue is not persisted, because EnqueueAll can rebuild it from the orphan records. Not thread-safe.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <set>
#include <utility>
#include <vector>

#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/copyset/inode_ref.h"
#include "meta/kv/view.h"
#include "meta/model/txn.h"

namespace curvefs::metaserver {

class OrphanPurger {
 public:
  // Limits on one batch, which keep a purge from delaying client requests for long.
  static constexpr uint32_t kBatchRecords = 2'000;
  static constexpr uint32_t kBatchOrphans = 100;

  struct Policy {
    // Returns false if the orphan must not be purged now. The purger then drops it from the queue.
    std::function<bool(InodeRef)> may_purge = [](InodeRef) { return true; };
    // Estimates the number of extent records of the orphan, so that small files can share a batch. With the
    // default, every batch has one step.
    std::function<uint64_t(InodeRef)> estimate_records = [](InodeRef) { return uint64_t{kBatchRecords}; };
  };

  // One transaction of a purge.
  struct Step {
    InodeRef orphan;
    uint32_t max_records = 0;

    // Deletes up to max_records extent records. Returns true if the inode no longer exists or is not an
    // orphan.
    Result<bool> Run(meta::Txn& txn) const;
  };

  OrphanPurger();
  explicit OrphanPurger(Policy policy) : policy_(std::move(policy)) {}
  void SetPolicy(Policy policy) { policy_ = std::move(policy); }

  void Enqueue(InodeRef orphan) { queue_.push_back(orphan); }
  // Enqueues up to `max` orphans of a partition that may be purged now.
  Status EnqueueAll(const kv::View& state, FsId fs, PartitionId partition, size_t max = SIZE_MAX);
  void ClearQueue() { queue_.clear(); }
  // Also forgets the steps in flight and the corrupt orphans.
  void Reset();

  // Dequeues the next steps. The caller must pass each one to FinishStep. Returns no steps only if the queue
  // is empty afterwards.
  std::vector<Step> NextBatch();
  // Records the result of a step. An orphan with records left is enqueued again; one whose step failed is
  // not. A corrupt orphan is logged and skipped until Reset, so that it cannot block the others.
  void FinishStep(const Step& step, const Result<bool>& gone);

  size_t queued() const { return queue_.size(); }
  bool has_steps_in_flight() const { return !in_flight_.empty(); }

 private:
  bool MayPurge(InodeRef orphan) const;

  Policy policy_;
  std::deque<InodeRef> queue_;
  std::set<InodeRef> in_flight_;
  std::set<InodeRef> corrupt_;
};

}  // namespace curvefs::metaserver
