// TransactionClient runs cross-partition transactions on the copysets of a cluster, with the two-phase commit
// of meta/transaction_runner.h (see ADR 0011). It also resolves the transactions that other mounts have
// abandoned. Thread-safe.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>
#include <utility>

#include "base/ids.h"
#include "base/status.h"
#include "client/cluster_calls.h"
#include "client/partition_router.h"
#include "meta/transaction_runner.h"

namespace curvefs::client {

class TransactionClient {
 public:
  struct Counters {
    uint64_t transactions = 0;
    uint64_t lock_waits = 0;  // Times that a request hit a transaction's lock.
    uint64_t resolved = 0;    // Times that a coordinator was asked to decide a transaction.
  };

  // `router` and `context` must outlive this object.
  TransactionClient(PartitionRouter& router, const meta::FsContext& context);

  // Runs `op` as a transaction that `coordinator` decides. After a conflict, `op` is evaluated again.
  template <typename Op>
  Result<typename Op::Reply> Run(PartitionId coordinator, const Op& op, meta::Guesses guesses = {}) {
    std::optional<typename Op::Reply> reply;
    RETURN_IF_ERROR(RunTransaction(coordinator, std::move(guesses), [&](meta::Txn& txn) -> Status {
      reply.reset();
      ASSIGN_OR_RETURN(reply, op.Evaluate(txn));
      return {};
    }));
    return *std::move(reply);
  }

  // Implements CopysetClientOptions::when_locked. Returns kInterrupted after Stop(), or if the calling
  // process was killed.
  Status WaitForLock(const meta::LockedBy& by, int round);
  // Commits or aborts, in all partitions, the transactions that are so old that their mount must have died.
  // Logs failures.
  void FinishAbandoned();
  // Deletes the decisions of this mount's completed transactions. Call it about once a second.
  void ForgetCompleted() { calls_.SendForgets(); }
  // Ends all current and future waits for locks.
  void Stop() { stopped_ = true; }

  Counters counters() const { return {transactions_, lock_waits_, calls_.resolved()}; }

 private:
  Status RunTransaction(PartitionId coordinator, meta::Guesses guesses,
                        const std::function<Status(meta::Txn&)>& evaluate);

  PartitionRouter& router_;
  const meta::FsContext& context_;
  ClusterCalls calls_;
  std::atomic<bool> stopped_{false};
  std::atomic<uint64_t> transactions_{0}, lock_waits_{0};
};

}  // namespace curvefs::client
