// TransactionClient runs cross-partition transactions on the copysets of a cluster, with the two-phase commit
// of meta/model/transaction_runner.h (see docs/design/metadata.md). If the token does not allow that, it
// leaves them to a metaserver (docs/design/cluster.md). Thread-safe.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>
#include <utility>

#include "client/meta/cluster_calls.h"
#include "client/meta/partition_router.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/model/transaction_runner.h"

namespace curvefs::client {

class TransactionClient {
 public:
  // `router` and `context` must outlive this object.
  TransactionClient(PartitionRouter& router, const meta::FsContext& context);

  // Runs `op` as a transaction that `coordinator` decides. After a conflict, `op` is evaluated again.
  template <typename Op>
  Result<typename Op::Reply> Run(PartitionId coordinator, const Op& op, meta::Guesses guesses = {}) {
    std::optional<typename Op::Reply> reply;
    const auto evaluate = [&](meta::Txn& txn) -> Status {
      reply.reset();
      ASSIGN_OR_RETURN(reply, op.Evaluate(txn));
      return {};
    };
    RETURN_IF_ERROR(RunTransaction(coordinator, std::move(guesses), evaluate, [&]() -> Status {
      if constexpr (proto::HasRpc<Op>) {
        ASSIGN_OR_RETURN(reply, RunAtServer(coordinator, op));
      }
      return reply ? Code::kOk : Code::kNotSupported;
    }));
    return *std::move(reply);
  }

  // Lets the leader of `coordinator` run `op`. The caller must have flushed the delegated operations, and
  // must bypass the lease caches. `within` is as for CopysetClient::Mutate.
  template <typename Op, typename Rpc = proto::OpRpc<Op>>
  Result<typename Op::Reply> RunAtServer(PartitionId coordinator, const Op& op, uint64_t within = 0) {
    typename Rpc::Request encoded;
    Rpc::EncodeRequest(op, &encoded);
    proto::RunTransactionRequest request;
    request.set_method(std::to_underlying(Rpc::kCall));
    request.set_request(encoded.SerializeAsString());
    if constexpr (std::is_same_v<Op, meta::CreateOp>) request.set_reserved_inode_id(op.reserved.value);
    if constexpr (std::is_same_v<Op, meta::RenameOp>) request.set_reserved_inode_id(op.whiteout.value);
    if constexpr (std::is_same_v<Op, meta::CloneRangeOp>) {
      request.set_snapshot_id(op.from_snapshot.value);
      request.set_source_mac(std::string(op.from_mac));
    }
    ASSIGN_OR_RETURN(const std::string reply, Submit(coordinator, std::move(request), op.operands(), within));
    typename Rpc::Response response;
    if (!response.ParseFromString(reply))
      return Fail(Code::kIo, "malformed RunTransaction reply from a metaserver");
    return Rpc::DecodeReply(response);
  }
  // Like RunAtServer, for an encoded operation. Returns its encoded response.
  Result<std::string> Submit(PartitionId coordinator, proto::RunTransactionRequest request,
                             std::span<const meta::Operand> operands = {}, uint64_t within = 0);

  // Implements CopysetClientOptions::when_locked. Returns kInterrupted after Stop(), or if the calling
  // process was killed.
  Status WaitForLock(const meta::LockedBy& by, int round);
  // Deletes the decisions of this mount's completed transactions. Call it about once a second.
  void ForgetCompleted() { calls_.SendForgets(); }
  // Ends all current and future waits for locks.
  void Stop() { stopped_ = true; }

  void AddCounters(CounterSums& sums) const {
    sums["meta_transactions"] += transactions_;
    sums["meta_lock_waits"] += lock_waits_;
    sums["meta_transactions_settled"] += calls_.resolved();
  }

 private:
  Status RunTransaction(PartitionId coordinator, meta::Guesses guesses,
                        const std::function<Status(meta::Txn&)>& evaluate,
                        const std::function<Status()>& run_at_server);

  PartitionRouter& router_;
  const meta::FsContext& context_;
  ClusterCalls calls_;
  std::atomic<bool> stopped_{false};
  std::atomic<bool> restricted_{false};  // The token may not send the steps of a transaction.
  std::atomic<uint64_t> transactions_{0}, lock_waits_{0};
};

}  // namespace curvefs::client
