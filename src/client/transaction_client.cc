#include "client/transaction_client.h"

#include <map>
#include <memory>

#include "base/log.h"
#include "client/request_context.h"

namespace curvefs::client {
namespace {

constexpr Duration kAbandonedAge = std::chrono::seconds(10);
constexpr int kCheckCallerFromRound = 8;  // Checking reads /proc, so skip it for short waits.

// While it exists, no lease cache serves reads. The leaders report a transaction's changes only when it is
// finished, which can be after its outcome has been returned.
class LeaseCachePause {
 public:
  explicit LeaseCachePause(PartitionRouter& router) : router_(router), paused_(router.OpenSessions()) {
    for (auto& [id, session] : paused_) session->client->leases().Pause();
  }
  ~LeaseCachePause() {
    for (auto& [id, session] : paused_) session->client->leases().Resume();
    // Sessions that were opened in the meantime were not paused.
    for (auto& [id, session] : router_.OpenSessions()) {
      if (!paused_.contains(id)) session->client->leases().Clear();
    }
  }
  LeaseCachePause(const LeaseCachePause&) = delete;
  LeaseCachePause& operator=(const LeaseCachePause&) = delete;

 private:
  PartitionRouter& router_;
  const std::map<uint64_t, CopysetSessionPtr> paused_;
};

}  // namespace

TransactionClient::TransactionClient(PartitionRouter& router, const meta::FsContext& context)
    : router_(router),
      context_(context),
      calls_(
          [this](PartitionId partition) -> Result<std::shared_ptr<CopysetClient>> {
            ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(partition));
            return session->client;
          },
          router.token()) {}

Status TransactionClient::RunTransaction(PartitionId coordinator, meta::Guesses guesses,
                                         const std::function<Status(meta::Txn&)>& evaluate) {
  transactions_.fetch_add(1, std::memory_order_relaxed);
  RETURN_IF_ERROR(router_.FlushDelegated());  // The transaction reads the records from the leaders.
  RETURN_IF_ERROR(MutationPrecondition::Check());
  const LeaseCachePause pause(router_);
  return meta::RunTransaction(
      calls_, context_, coordinator,
      [&](meta::Txn& txn) -> Result<bool> {
        RETURN_IF_ERROR(evaluate(txn));
        return txn.moves_directory();
      },
      std::move(guesses));
}

Status TransactionClient::WaitForLock(const meta::LockedBy& by, int round) {
  lock_waits_.fetch_add(1, std::memory_order_relaxed);
  if (stopped_ || (round >= kCheckCallerFromRound && CallerWasKilled()))
    return {Code::kInterrupted, "interrupted while waiting for a conflicting cross-partition transaction"};
  Status s = meta::WaitForLock(calls_, by, round);
  if (s.code() != Code::kNotPermitted) return s;
  calls_.Pause(round);  // A read-only mount may not resolve the transaction, so it waits for another mount.
  return {};
}

void TransactionClient::FinishAbandoned() {
  const auto partitions = router_.Partitions();
  if (partitions.size() < 2) return;
  for (const Routes::Partition& p : partitions) {
    if (stopped_) return;
    const auto finished = calls_.FinishAbandoned(p.id, kAbandonedAge);
    if (!finished && finished.error().code() == Code::kAccessDenied) return;  // The token is for a subtree.
    if (!finished && !stopped_) {
      LogWarning("failed to finish abandoned transactions; will retry",
                 {{"partition", p.id}, {"error", finished.error()}});
    }
    if (finished && *finished > 0)
      LogInfo("finished abandoned transactions", {{"partition", p.id}, {"count", *finished}});
  }
}

}  // namespace curvefs::client
