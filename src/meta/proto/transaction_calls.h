// TransactionCalls implements the steps of a cross-partition transaction (meta/model/transaction_runner.h) as
// RPCs. Clients and metaservers derive from it, and supply the transport:
//
//   // Sends the request to the partition that its header names. kLocked sets `*by`, unless that is null.
//   template <typename Response, typename Request>
//   Result<Response> Send(MetaCall call, Request request, meta::LockedBy* by);
#pragma once

#include <algorithm>
#include <random>

#include "meta/model/transaction_runner.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/meta_wire.h"

namespace curvefs::proto {

template <typename Derived>
class TransactionCalls : public meta::PartitionCalls {
 public:
  Status Get(const meta::TransactionId& id, std::string_view key, std::string* value,
             meta::LockedBy* by) override {
    auto request = MakeRequest<GetRecordsRequest>(meta::PartitionOfKey(key), id);
    request.add_key(key.data(), key.size());
    ASSIGN_OR_RETURN(auto response, Call<GetRecordsResponse>(MetaCall::kGetRecords, std::move(request), by));
    if (response.record_size() != 1)
      return {Code::kIo, "malformed GetRecords reply from a metaserver: wrong number of records"};
    if (!response.record(0).found()) return Code::kNotFound;
    *value = std::move(*response.mutable_record(0)->mutable_value());
    return {};
  }

  Result<std::optional<KeyValue>> First(const meta::TransactionId& id, std::string_view begin,
                                        std::string_view end, meta::LockedBy* by) override {
    auto request = MakeRequest<GetRecordsRequest>(meta::PartitionOfKey(begin), id);
    request.set_begin(std::string(begin));
    request.set_end(std::string(end));
    ASSIGN_OR_RETURN(const auto response,
                     Call<GetRecordsResponse>(MetaCall::kGetRecords, std::move(request), by));
    if (!response.first().found()) return std::optional<KeyValue>();
    return KeyValue{response.first().key(), response.first().value()};
  }

  Status Prepare(PartitionId partition, const meta::TransactionId& id, PartitionId coordinator,
                 const meta::TransactionPart& part, meta::LockedBy* by) override {
    auto request = MakeRequest<PrepareTransactionRequest>(partition, id);
    request.set_coordinator(coordinator.value);
    ToWire(part, request.mutable_part());
    return CallForStatus(MetaCall::kPrepareTransaction, std::move(request), by);
  }

  Status Commit(PartitionId coordinator, const meta::TransactionId& id, const meta::TransactionPart& part,
                const std::vector<PartitionId>& participants, meta::LockedBy* by) override {
    auto request = MakeRequest<CommitTransactionRequest>(coordinator, id);
    ToWire(part, request.mutable_part());
    for (const PartitionId p : participants) request.add_participant(p.value);
    return SendCommit(std::move(request), by);
  }

  Status Finish(PartitionId partition, const meta::TransactionId& id, bool committed) override {
    auto request = MakeRequest<FinishTransactionRequest>(partition, id);
    request.set_committed(committed);
    return CallForStatus(MetaCall::kFinishTransaction, std::move(request));
  }

  Result<meta::Decision> Resolve(PartitionId coordinator, const meta::TransactionId& id) override {
    auto request = MakeRequest<ResolveTransactionRequest>(coordinator, id);
    ASSIGN_OR_RETURN(const auto response,
                     Call<ResolveTransactionResponse>(MetaCall::kResolveTransaction, std::move(request)));
    meta::Decision decision{.committed = response.committed()};
    for (const uint32_t p : response.participant()) decision.participants.emplace_back(p);
    return decision;
  }

  Status Forget(PartitionId coordinator, const meta::TransactionId& id) override {
    return CallForStatus(MetaCall::kForgetTransaction,
                         MakeRequest<ForgetTransactionRequest>(coordinator, id));
  }

  meta::TransactionId NewId() override {
    std::random_device random;
    std::uniform_int_distribution<uint64_t> word;
    return {word(random), word(random)};
  }
  Timestamp Now() override { return Clock::System().Wall(); }

  // Commits or aborts the transactions in the partition that are older than `older_than`, and deletes its old
  // decisions. Continues after an error, and returns the last one. Send may return kWrongPartition only for a
  // partition that certainly does not exist; a transaction with such a coordinator is aborted.
  Status FinishAbandoned(PartitionId partition, Duration older_than) {
    ListTransactionsRequest request;
    request.mutable_header()->set_partition_id(partition.value);
    request.set_older_than_ms(static_cast<uint32_t>(older_than / std::chrono::milliseconds(1)));
    ASSIGN_OR_RETURN(const auto abandoned,
                     Call<ListTransactionsResponse>(MetaCall::kListTransactions, std::move(request)));
    Status last;
    const auto passes = [&last](const Status& s) {
      return s.ok() || s.code() == Code::kWrongPartition || (last = s).ok();
    };
    for (const auto& intent : abandoned.intent()) {
      ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIdOf(intent.transaction()));
      const auto decision = Resolve(PartitionId(intent.coordinator()), id);
      if (decision || passes(decision.error()))
        passes(Finish(partition, id, decision && decision->committed));
    }
    for (const auto& decision : abandoned.decision()) {
      ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIdOf(decision.transaction()));
      const auto finish = [&](uint32_t p) {
        return passes(Finish(PartitionId(p), id, decision.committed()));
      };
      if (std::all_of(decision.participant().begin(), decision.participant().end(), finish))
        passes(TransactionCalls::Forget(partition, id));
    }
    return last;
  }

 protected:
  virtual Status SendCommit(CommitTransactionRequest request, meta::LockedBy* by) {
    return CallForStatus(MetaCall::kCommitTransaction, std::move(request), by);
  }

  // Returns how long Pause should sleep.
  static Duration Backoff(int round) {
    using std::chrono::milliseconds;
    thread_local std::minstd_rand random{std::random_device()()};
    const Duration limit = std::min(milliseconds(2 << std::min(round, 10)), milliseconds(100));
    return limit / 2 + limit * (random() % 512) / 1024;
  }

  // Every response parses as one that has only a header.
  template <typename Request>
  Status CallForStatus(MetaCall call, Request request, meta::LockedBy* by = nullptr) {
    const auto response = Call<FinishTransactionResponse>(call, std::move(request), by);
    return StatusOnly(response);
  }

 private:
  template <typename Request>
  static Request MakeRequest(PartitionId partition, const meta::TransactionId& id) {
    Request request;
    request.mutable_header()->set_partition_id(partition.value);
    request.set_transaction(ToWire(id));
    return request;
  }
  template <typename Response, typename Request>
  Result<Response> Call(MetaCall call, Request request, meta::LockedBy* by = nullptr) {
    return static_cast<Derived*>(this)->template Send<Response>(call, std::move(request), by);
  }
};

}  // namespace curvefs::proto
