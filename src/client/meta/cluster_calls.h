// ClusterCalls sends the steps of cross-partition transactions within the sessions of a client. Thread-safe.
#pragma once

#include <atomic>
#include <functional>
#include <memory>

#include "client/meta/net/copyset_client.h"
#include "meta/proto/transaction_calls.h"

namespace curvefs::client {

class ClusterCalls final : public proto::TransactionCalls<ClusterCalls> {
 public:
  // Returns the client of the copyset that holds a partition.
  using Find = std::function<Result<std::shared_ptr<CopysetClient>>(PartitionId)>;
  explicit ClusterCalls(Find find) : find_(std::move(find)) {}

  template <typename Response, typename Request>
  Result<Response> Send(proto::MetaCall call, Request request, meta::LockedBy* by) {
    ASSIGN_OR_RETURN(const auto copyset, find_(PartitionId(request.header().partition_id())));
    if (call == proto::MetaCall::kGetRecords || call == proto::MetaCall::kListTransactions)
      return copyset->template Read<Response>(call, std::move(request), by);
    resolved_ += call == proto::MetaCall::kResolveTransaction;
    return copyset->template Mutate<Response>(call, std::move(request), Duration(), by);
  }
  // Normally only queues the request for SendForgets.
  Status Forget(PartitionId coordinator, const meta::TransactionId& id) override;
  void Pause(int round) override;

  void SendForgets();
  // Returns the number of calls to Resolve().
  uint64_t resolved() const { return resolved_; }

 private:
  const Find find_;
  std::atomic<uint64_t> resolved_{0};
  Mutex mu_;
  std::vector<std::pair<PartitionId, meta::TransactionId>> completed_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
