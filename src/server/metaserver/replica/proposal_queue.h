// ProposalQueue holds the batches that the leader has proposed to Raft but not yet applied.
//
// It overlays them on the applied state, so the leader can evaluate the next mutation without waiting for the
// previous one to commit. That is safe because Raft fails every later proposal when it fails an earlier one
// (see raft::Group::Propose).
//
// Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <vector>

#include "common/base/status.h"
#include "meta/kv/overlay.h"
#include "meta/kv/view.h"
#include "meta/kv/write_batch.h"
#include "server/raft/group.h"

namespace curvefs::metaserver {

class ProposalQueue {
 public:
  using Done = std::function<void(const Status&)>;

  // `applied` must outlive the queue.
  explicit ProposalQueue(const kv::View& applied) : applied_(applied), overlay_(applied) {}

  // Must be called before group(), leads(), Propose and WaitForPending.
  void Attach(raft::Group* group) { group_ = group; }
  raft::Group& group() const { return *group_; }
  bool leads() const { return group_->leads(); }

  const kv::View& applied_state() const { return applied_; }
  // The applied state plus all pending proposals, which may never commit.
  const kv::View& proposed_state() const { return overlay_; }

  // If this returns OK, `done` runs later: with OK once the batch is applied, with kNotLeader if it was
  // dropped, or with kTimedOut if the outcome is unknown. Otherwise nothing was proposed and `done` never
  // runs.
  Status Propose(const kv::WriteBatch& batch, Done done);
  // Calls `done` with OK once everything that proposed_state() shows now is committed and this replica is
  // confirmed as the leader.
  void WaitForPending(Done done);

  // Proposals are numbered from 1.
  uint64_t last_number() const { return last_number_; }
  bool HasPendingUpTo(uint64_t number) const {
    return !pending_.empty() && pending_.begin()->first <= number;
  }
  bool empty() const { return pending_.empty() && overlay_.empty(); }

 private:
  const kv::View& applied_;
  kv::Overlay overlay_;
  raft::Group* group_ = nullptr;
  uint64_t last_number_ = 0;
  std::map<uint64_t, std::vector<Done>> pending_;  // The callers of WaitForPending, by proposal number.
};

}  // namespace curvefs::metaserver
