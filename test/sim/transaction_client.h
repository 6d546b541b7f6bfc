// TransactionClient makes the RPCs of cross-partition transactions against the real handlers of simulated
// copysets. While faults are enabled, it crashes leaders around its commits.
#pragma once

#include <functional>
#include <map>

#include "meta/model/tree_load_test.h"
#include "test/sim/caller.h"

namespace curvefs::sim {

class TransactionClient final : public meta::TreeClient {
 public:
  using Id = meta::TransactionId;
  using Part = meta::TransactionPart;

  // Calls `step` repeatedly until it returns false. RPCs may be made only from `step`.
  TransactionClient(Cluster& cluster, std::function<bool(TransactionClient&)> step);
  bool finished() const { return caller_.finished(); }

  Result<InodeId> Local(PartitionId at, const Operation& operation, meta::LockedBy* by) override;
  Status Get(const Id& id, std::string_view key, std::string* value, meta::LockedBy* by) override;
  Result<std::optional<KeyValue>> First(const Id& id, std::string_view begin, std::string_view end,
                                        meta::LockedBy* by) override;
  Status Prepare(PartitionId at, const Id& id, PartitionId coordinator, const Part& part,
                 meta::LockedBy* by) override;
  Status Commit(PartitionId at, const Id& id, const Part& part, const std::vector<PartitionId>& participants,
                meta::LockedBy* by) override;
  Status Finish(PartitionId at, const Id& id, bool committed) override;
  Result<meta::Decision> Resolve(PartitionId at, const Id& id) override;
  Status Forget(PartitionId at, const Id& id) override;
  Id NewId() override { return {1, cluster_.world.NewValue()}; }
  Timestamp Now() override { return {static_cast<int64_t>(cluster_.world.now()) * 1000}; }
  void Pause(int round) override;

  // Resolves abandoned transactions in all partitions, like a mount's background job.
  Status FinishAbandoned();

 private:
  void MaybeCrashLeader(PartitionId partition);

  Cluster& cluster_;
  std::map<PartitionId, std::pair<Id, Term>>
      prepared_;  // The last prepared transaction, and the leader's term.
  Caller caller_;
};

}  // namespace curvefs::sim
