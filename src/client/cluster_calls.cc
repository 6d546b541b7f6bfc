#include "client/cluster_calls.h"

#include <algorithm>
#include <random>
#include <utility>

#include "base/bytes.h"
#include "client/rpc/pause.h"
#include "net/token.h"

namespace curvefs::client {

using proto::MetaCall;

namespace {

constexpr Duration kShortPause = std::chrono::milliseconds(2);
constexpr Duration kLongPause = std::chrono::milliseconds(100);

template <typename Request>
Request MakeRequest(PartitionId partition, const meta::TransactionId& id) {
  Request request;
  request.mutable_header()->set_partition_id(partition.value);
  request.set_transaction(ToWire(id));
  return request;
}

// Sends a mutation to the partition that the request's header names.
template <typename Response, typename Request>
Result<Response> MutateAt(const ClusterCalls::Find& find, MetaCall call, Request request,
                          meta::LockedBy* by = nullptr) {
  ASSIGN_OR_RETURN(const auto copyset, find(PartitionId(request.header().partition_id())));
  return copyset->Mutate<Response>(call, std::move(request), Duration(), by);
}

template <typename Response>
Status StatusOnly(const Result<Response>& response) {
  return response ? Status() : response.error();
}

}  // namespace

ClusterCalls::ClusterCalls(Find find, std::string_view token)
    : find_(std::move(find)), principal_(token.empty() ? 0 : GetBe(net::TokenHash(token).data(), 8)) {}

Status ClusterCalls::Get(const meta::TransactionId& id, std::string_view key, std::string* value,
                         meta::LockedBy* by) {
  ASSIGN_OR_RETURN(const auto copyset, find_(meta::PartitionOfKey(key)));
  proto::GetRecordsRequest request;
  request.set_transaction(ToWire(id));
  request.add_key(key.data(), key.size());
  ASSIGN_OR_RETURN(auto response,
                   copyset->Read<proto::GetRecordsResponse>(MetaCall::kGetRecords, std::move(request), by));
  if (response.record_size() != 1)
    return {Code::kIo, "malformed GetRecords reply from a metaserver: wrong number of records"};
  if (!response.record(0).found()) return Code::kNotFound;
  *value = std::move(*response.mutable_record(0)->mutable_value());
  return {};
}

Result<std::optional<ClusterCalls::KeyValue>> ClusterCalls::First(const meta::TransactionId& id,
                                                                  std::string_view begin,
                                                                  std::string_view end, meta::LockedBy* by) {
  ASSIGN_OR_RETURN(const auto copyset, find_(meta::PartitionOfKey(begin)));
  proto::GetRecordsRequest request;
  request.set_transaction(ToWire(id));
  request.set_begin(std::string(begin));
  request.set_end(std::string(end));
  ASSIGN_OR_RETURN(auto response,
                   copyset->Read<proto::GetRecordsResponse>(MetaCall::kGetRecords, std::move(request), by));
  if (!response.first().found()) return std::optional<KeyValue>();
  return KeyValue{std::move(*response.mutable_first()->mutable_key()),
                  std::move(*response.mutable_first()->mutable_value())};
}

Status ClusterCalls::Prepare(PartitionId partition, const meta::TransactionId& id, PartitionId coordinator,
                             const meta::TransactionPart& part, meta::LockedBy* by) {
  auto request = MakeRequest<proto::PrepareTransactionRequest>(partition, id);
  request.set_coordinator(coordinator.value);
  ToWire(part, request.mutable_part());
  return StatusOnly(MutateAt<proto::PrepareTransactionResponse>(find_, MetaCall::kPrepareTransaction,
                                                                std::move(request), by));
}

Status ClusterCalls::Commit(PartitionId coordinator, const meta::TransactionId& id,
                            const meta::TransactionPart& part, const std::vector<PartitionId>& participants,
                            meta::LockedBy* by) {
  auto request = MakeRequest<proto::CommitTransactionRequest>(coordinator, id);
  ToWire(part, request.mutable_part());
  for (const PartitionId p : participants) request.add_participant(p.value);
  return StatusOnly(MutateAt<proto::CommitTransactionResponse>(find_, MetaCall::kCommitTransaction,
                                                               std::move(request), by));
}

Status ClusterCalls::Finish(PartitionId partition, const meta::TransactionId& id, bool committed) {
  auto request = MakeRequest<proto::FinishTransactionRequest>(partition, id);
  request.set_committed(committed);
  return StatusOnly(
      MutateAt<proto::FinishTransactionResponse>(find_, MetaCall::kFinishTransaction, std::move(request)));
}

Result<meta::Decision> ClusterCalls::Resolve(PartitionId coordinator, const meta::TransactionId& id) {
  resolved_.fetch_add(1, std::memory_order_relaxed);
  ASSIGN_OR_RETURN(const auto response, MutateAt<proto::ResolveTransactionResponse>(
                                            find_, MetaCall::kResolveTransaction,
                                            MakeRequest<proto::ResolveTransactionRequest>(coordinator, id)));
  meta::Decision decision{.committed = response.committed(), .made = {}, .participants = {}};
  for (const uint32_t p : response.participant()) decision.participants.emplace_back(p);
  return decision;
}

Status ClusterCalls::Forget(PartitionId coordinator, const meta::TransactionId& id) {
  constexpr size_t kMaxQueued = 1'000;
  if (const MutexLock lock(mu_); completed_.size() < kMaxQueued) {
    completed_.emplace_back(coordinator, id);
    return {};
  }
  return ForgetNow(coordinator, id);
}

void ClusterCalls::SendForgets() {
  std::vector<std::pair<PartitionId, meta::TransactionId>> completed;
  {
    const MutexLock lock(mu_);
    completed.swap(completed_);
  }
  for (const auto& [coordinator, id] : completed) {
    if (!ForgetNow(coordinator, id).ok()) return;
  }
}

Status ClusterCalls::ForgetNow(PartitionId coordinator, const meta::TransactionId& id) {
  return StatusOnly(MutateAt<proto::ForgetTransactionResponse>(
      find_, MetaCall::kForgetTransaction, MakeRequest<proto::ForgetTransactionRequest>(coordinator, id)));
}

meta::TransactionId ClusterCalls::NewId() {
  std::random_device random;
  auto word = [&] { return uint64_t{random()} << 32 | random(); };
  const uint64_t high = principal_ != 0 ? principal_ : word();  // A subtree token may use no other ids.
  return {high, word()};
}

void ClusterCalls::Pause(int round) {
  thread_local std::minstd_rand random{std::random_device()()};
  const Duration limit = std::min<Duration>(kShortPause * (1 << std::min(round, 10)), kLongPause);
  PauseFor(limit / 2 + limit * (random() % 512) / 1024);
}

Result<size_t> ClusterCalls::FinishAbandoned(PartitionId partition, Duration older_than) {
  ASSIGN_OR_RETURN(const auto copyset, find_(partition));
  proto::ListTransactionsRequest request;
  request.mutable_header()->set_partition_id(partition.value);
  request.set_older_than_ms(
      static_cast<uint32_t>(std::chrono::duration_cast<std::chrono::milliseconds>(older_than).count()));
  ASSIGN_OR_RETURN(const auto abandoned, copyset->Read<proto::ListTransactionsResponse>(
                                             MetaCall::kListTransactions, std::move(request)));
  for (const auto& intent : abandoned.intent()) {
    ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIdOf(intent.transaction()));
    ASSIGN_OR_RETURN(const meta::Decision decision, Resolve(PartitionId(intent.coordinator()), id));
    RETURN_IF_ERROR(Finish(partition, id, decision.committed));
  }
  for (const auto& decision : abandoned.decision()) {
    ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIdOf(decision.transaction()));
    for (const uint32_t p : decision.participant())
      RETURN_IF_ERROR(Finish(PartitionId(p), id, decision.committed()));
    RETURN_IF_ERROR(ForgetNow(partition, id));
  }
  return static_cast<size_t>(abandoned.intent_size() + abandoned.decision_size());
}

}  // namespace curvefs::client
