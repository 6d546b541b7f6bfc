#include "client/meta/transaction_client.h"

#include <map>
#include <memory>

#include "client/meta/request_context.h"

namespace curvefs::client {
namespace {

constexpr int kCheckCallerFromRound = 8;  // Checking reads /proc, so skip it for short waits.
// The leader abandons a blocked step after this long. A longer attempt has waited for the leader itself.
constexpr Duration kMaxBlockedAttempt = std::chrono::seconds(3);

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
      calls_([this](PartitionId partition) -> Result<std::shared_ptr<CopysetClient>> {
        ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(partition));
        return session->client;
      }) {}

Status TransactionClient::RunTransaction(PartitionId coordinator, meta::Guesses guesses,
                                         const std::function<Status(meta::Txn&)>& evaluate,
                                         const std::function<Status()>& run_at_server) {
  transactions_.fetch_add(1, std::memory_order_relaxed);
  RETURN_IF_ERROR(router_.FlushDelegated());  // The transaction reads the records from the leaders.
  RETURN_IF_ERROR(MutationPrecondition::Check());
  const LeaseCachePause pause(router_);
  if (restricted_) return run_at_server();
  const Status s = meta::RunTransaction(
      calls_, context_, coordinator,
      [&](meta::Txn& txn) -> Result<bool> {
        RETURN_IF_ERROR(evaluate(txn));
        return txn.moves_directory();
      },
      std::move(guesses));
  if (s.code() != Code::kAccessDenied) return s;
  restricted_ = true;
  return run_at_server();
}

Status TransactionClient::WaitForLock(const meta::LockedBy& by, int round) {
  lock_waits_.fetch_add(1, std::memory_order_relaxed);
  if (stopped_ || (round >= kCheckCallerFromRound && CallerWasKilled()))
    return {Code::kInterrupted, "interrupted while waiting for a conflicting cross-partition transaction"};
  Status s = meta::WaitForLock(calls_, by, round);
  if (s.code() != Code::kNotPermitted && s.code() != Code::kAccessDenied) return s;
  calls_.Pause(round);  // The token may not resolve the transaction, so wait until the leader has.
  return {};
}

Result<std::string> TransactionClient::Submit(PartitionId coordinator, proto::RunTransactionRequest request,
                                              std::span<const meta::Operand> operands, uint64_t within) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr leader, router_.SessionFor(coordinator));
  request.mutable_header()->set_partition_id(coordinator.value);
  for (const auto& [copyset, open] : router_.OpenSessions()) {
    auto* session = request.add_session();
    session->set_copyset_id(copyset);
    session->set_session_id(open->client->session());
  }
  Duration blocked{};
  for (int round = 0;; ++round) {
    const SteadyTime begin = Clock::System().Steady();
    const auto reply = leader->client->Mutate<proto::RunTransactionResponse>(
        proto::MetaCall::kRunTransaction, request, Duration(), nullptr, within);
    if (reply) return reply->response();
    if (reply.error().code() != Code::kWouldBlock) return Fail(reply.error());
    blocked += std::min(Clock::System().Steady() - begin, kMaxBlockedAttempt);
    if (blocked > leader->client->recall_timeout()) {
      return Fail(Code::kUnavailable,
                  "a cross-partition operation is blocked by another mount or copyset; run 'curvefs status'");
    }
    // If another copyset is unavailable, this waits for as long as any call to it would.
    for (const meta::Operand& operand : operands) {
      ASSIGN_OR_RETURN(const CopysetSessionPtr other, router_.SessionFor(operand.inode));
      RETURN_IF_ERROR(other->client->RenewSession());
    }
    if (stopped_ || CallerWasKilled()) return Fail(Code::kInterrupted);
    calls_.Pause(round);
  }
}

}  // namespace curvefs::client
