#include "metaserver/handlers/transactions.h"

#include <algorithm>

#include "meta/lock_guard.h"
#include "meta/transaction.h"
#include "metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

constexpr int kMaxListedTransactions = 1'000;  // Per ListTransactions reply.

// ---- Reads

// Checks that partitions are in this copyset, each only once. A request names few, so a vector is enough.
class PartitionChecker {
 public:
  explicit PartitionChecker(const meta::Reader& reader) : reader_(reader) {}
  Status Check(PartitionId partition) {
    if (std::ranges::find(known_, partition) != known_.end()) return {};
    RETURN_IF_ERROR(meta::CheckPartitionPresent(reader_.view(), reader_.fs().fs, partition));
    known_.push_back(partition);
    return {};
  }

 private:
  const meta::Reader& reader_;
  std::vector<PartitionId> known_;
};

Status FetchRecords(const meta::LockGuard& view, const meta::Reader& reader,
                    const proto::GetRecordsRequest& in, proto::GetRecordsResponse* out) {
  PartitionChecker partitions(reader);
  const FsId fs = reader.fs().fs;
  for (const std::string& key : in.key()) {
    ASSIGN_OR_RETURN(const PartitionId partition, meta::CheckReadable(fs, key));
    RETURN_IF_ERROR(partitions.Check(partition));
    auto* record = out->add_record();
    Status s = view.Get(key, record->mutable_value());
    if (!s.ok() && s.code() != Code::kNotFound) return s;
    record->set_found(s.ok());
  }
  if (in.begin().empty()) return {};
  ASSIGN_OR_RETURN(const PartitionId partition, meta::CheckReadable(fs, in.begin(), in.end()));
  RETURN_IF_ERROR(partitions.Check(partition));
  return view.Scan(in.begin(), in.end(), [&](std::string_view key, std::string_view value) {
    out->mutable_first()->set_key(key.data(), key.size());
    out->mutable_first()->set_value(value.data(), value.size());
    out->mutable_first()->set_found(true);
    return false;
  });
}

Status ServeGetRecords(const MetaTarget& target, const meta::Reader& reader,
                       const proto::GetRecordsRequest& in, proto::GetRecordsResponse* out) {
  if (in.key_size() > static_cast<int>(meta::kMaxTransactionKeys))
    return TooManyItems("keys", meta::kMaxTransactionKeys);
  ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIdOf(in.transaction()));
  const meta::LockGuard view(reader.view(), reader.fs(), target.copyset->now(), id);
  Status s = FetchRecords(view, reader, in, out);
  if (s.code() == Code::kLocked) target.copyset->set_locked_by(view.by());
  return s;
}

Status ServeListTransactions(const MetaTarget& target, const meta::Reader& reader,
                             const proto::ListTransactionsRequest& in, proto::ListTransactionsResponse* out) {
  const PartitionId partition(in.header().partition_id());
  RETURN_IF_ERROR(meta::CheckPartitionPresent(reader.view(), reader.fs().fs, partition));
  const Duration old = std::chrono::milliseconds(in.older_than_ms());
  RETURN_IF_ERROR(
      meta::ForEachIntent(reader, partition, [&](const meta::TransactionId& id, const meta::Intent& intent) {
        if (meta::AgeOf(intent.since, target.copyset->now()) < old) return true;
        auto* listed = out->add_intent();
        listed->set_transaction(ToWire(id));
        listed->set_coordinator(intent.coordinator.value);
        return out->intent_size() < kMaxListedTransactions;
      }));
  return meta::ForEachDecision(
      reader, partition, [&](const meta::TransactionId& id, const meta::Decision& decision) {
        // Do not list a decision while its client may still ask for it. If it were forgotten, a client that
        // missed the reply to its commit would assume an abort and run the operation again.
        if (target.copyset->now().ns - decision.made.ns < meta::kAbortRetention.count()) return true;
        auto* listed = out->add_decision();
        listed->set_transaction(ToWire(id));
        listed->set_committed(decision.committed);
        for (const PartitionId p : decision.participants) listed->add_participant(p.value);
        return out->decision_size() < kMaxListedTransactions;
      });
}

// ---- Mutations. These check transaction locks themselves.

// Finish cannot fail, so quota is reserved when the writes are prepared.
Status ReservePreparedQuotas(const MetaTarget& target, const meta::Txn& txn, PartitionId partition,
                             const meta::TransactionId& id) {
  meta::Txn finished(txn.view(), txn.fs(), txn.now());
  RETURN_IF_ERROR(meta::Finish(finished, partition, id, /*committed=*/true));
  return target.copyset->exchange().ReserveQuotas(finished, finished.changes_to_check(),
                                                  meta::IntentKey(txn.fs().fs, partition, id));
}

template <typename Request, typename Response, typename F>
void RunOnTransaction(F f, const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  auto evaluate = [f, target](meta::Txn& txn, const Request& in, Response* out) -> Status {
    const PartitionId partition(in.header().partition_id());
    ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIdOf(in.transaction()));
    RETURN_IF_ERROR(meta::CheckPartitionPresent(txn.view(), txn.fs().fs, partition));
    meta::LockedBy by;
    Status s = f(txn, partition, id, in, out, &by);
    if (s.code() == Code::kLocked) target.copyset->set_locked_by(by);
    return s;
  };
  RunMutation<Request, Response>(evaluate, target, bytes, std::move(reply), kUncheckedRequest);
}

}  // namespace

void GetRecords(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  RunAtLeader(&ServeGetRecords, target, bytes, std::move(reply), kUncheckedRequest);
}
void ListTransactions(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  RunAtLeader(&ServeListTransactions, target, bytes, std::move(reply), kUncheckedRequest);
}

void PrepareTransaction(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  auto prepare = [target](meta::Txn& txn, PartitionId partition, const meta::TransactionId& id,
                          const proto::PrepareTransactionRequest& in, proto::PrepareTransactionResponse*,
                          meta::LockedBy* by) -> Status {
    ASSIGN_OR_RETURN(const meta::TransactionPart part, FromWire(in.part()));
    if (target.copyset->delegations().table().draining()) return {Code::kStale, "a snapshot is being taken"};
    RETURN_IF_ERROR(meta::Prepare(txn, partition, id, PartitionId(in.coordinator()), part, by));
    return part.writes.empty() ? Status() : ReservePreparedQuotas(target, txn, partition, id);
  };
  RunOnTransaction<proto::PrepareTransactionRequest, proto::PrepareTransactionResponse>(
      prepare, target, bytes, std::move(reply));
}

void CommitTransaction(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  auto commit = [](meta::Txn& txn, PartitionId coordinator, const meta::TransactionId& id,
                   const proto::CommitTransactionRequest& in, proto::CommitTransactionResponse*,
                   meta::LockedBy* by) -> Status {
    ASSIGN_OR_RETURN(const meta::TransactionPart part, FromWire(in.part()));
    std::vector<PartitionId> participants;
    for (const uint32_t p : in.participant()) participants.emplace_back(p);
    return meta::Commit(txn, coordinator, id, part, std::move(participants), by);
  };
  RunOnTransaction<proto::CommitTransactionRequest, proto::CommitTransactionResponse>(commit, target, bytes,
                                                                                      std::move(reply));
}

void FinishTransaction(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  auto finish = [](meta::Txn& txn, PartitionId partition, const meta::TransactionId& id,
                   const proto::FinishTransactionRequest& in, proto::FinishTransactionResponse*,
                   meta::LockedBy*) -> Status {
    txn.BypassQuotas();  // The transaction has already been decided.
    return meta::Finish(txn, partition, id, in.committed());
  };
  RunOnTransaction<proto::FinishTransactionRequest, proto::FinishTransactionResponse>(finish, target, bytes,
                                                                                      std::move(reply));
}

void ResolveTransaction(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  auto resolve = [](meta::Txn& txn, PartitionId coordinator, const meta::TransactionId& id,
                    const proto::ResolveTransactionRequest&, proto::ResolveTransactionResponse* out,
                    meta::LockedBy*) -> Status {
    ASSIGN_OR_RETURN(const meta::Decision decision, meta::Resolve(txn, coordinator, id));
    out->set_committed(decision.committed);
    for (const PartitionId p : decision.participants) out->add_participant(p.value);
    return {};
  };
  RunOnTransaction<proto::ResolveTransactionRequest, proto::ResolveTransactionResponse>(
      resolve, target, bytes, std::move(reply));
}

void ForgetTransaction(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  auto forget = [](meta::Txn& txn, PartitionId coordinator, const meta::TransactionId& id,
                   const proto::ForgetTransactionRequest&, proto::ForgetTransactionResponse*,
                   meta::LockedBy*) -> Status { return meta::Forget(txn, coordinator, id); };
  RunOnTransaction<proto::ForgetTransactionRequest, proto::ForgetTransactionResponse>(forget, target, bytes,
                                                                                      std::move(reply));
}

}  // namespace curvefs::metaserver::calls
