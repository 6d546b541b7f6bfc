// ClusterCalls implements the steps of the cross-partition transaction protocol (meta/transaction_runner.h)
// as RPCs to the copysets of a cluster. Thread-safe.
#pragma once

#include <atomic>
#include <functional>
#include <memory>

#include "client/rpc/copyset_client.h"
#include "meta/transaction_runner.h"

namespace curvefs::client {

class ClusterCalls final : public meta::PartitionCalls {
 public:
  // Returns the client of the copyset that holds a partition.
  using Find = std::function<Result<std::shared_ptr<CopysetClient>>(PartitionId)>;
  // `token` is the one with which the requests are sent, or empty.
  explicit ClusterCalls(Find find, std::string_view token = {});

  Status Get(const meta::TransactionId& id, std::string_view key, std::string* value,
             meta::LockedBy* by) override;
  Result<std::optional<KeyValue>> First(const meta::TransactionId& id, std::string_view begin,
                                        std::string_view end, meta::LockedBy* by) override;
  Status Prepare(PartitionId partition, const meta::TransactionId& id, PartitionId coordinator,
                 const meta::TransactionPart& part, meta::LockedBy* by) override;
  Status Commit(PartitionId coordinator, const meta::TransactionId& id, const meta::TransactionPart& part,
                const std::vector<PartitionId>& participants, meta::LockedBy* by) override;
  Status Finish(PartitionId partition, const meta::TransactionId& id, bool committed) override;
  Result<meta::Decision> Resolve(PartitionId coordinator, const meta::TransactionId& id) override;
  // Normally only queues the request for SendForgets.
  Status Forget(PartitionId coordinator, const meta::TransactionId& id) override;
  meta::TransactionId NewId() override;
  Timestamp Now() override { return Clock::System().Wall(); }
  void Pause(int round) override;

  // Commits or aborts the transactions in the partition that are older than `older_than`, and returns how
  // many there were.
  Result<size_t> FinishAbandoned(PartitionId partition, Duration older_than);
  void SendForgets();
  // Returns the number of calls to Resolve().
  uint64_t resolved() const { return resolved_; }

 private:
  Status ForgetNow(PartitionId coordinator, const meta::TransactionId& id);

  const Find find_;
  const uint64_t principal_;  // 0 without a token.
  std::atomic<uint64_t> resolved_{0};
  Mutex mu_;
  std::vector<std::pair<PartitionId, meta::TransactionId>> completed_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
