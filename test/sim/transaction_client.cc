#include "test/sim/transaction_client.h"

#include <algorithm>

namespace curvefs::sim {
namespace {

template <typename Request>
Request About(const meta::TransactionId& id) {
  Request request;
  request.set_transaction(ToWire(id));
  return request;
}

}  // namespace

TransactionClient::TransactionClient(Cluster& cluster, std::function<bool(TransactionClient&)> step)
    : cluster_(cluster), caller_(cluster, [this, step = std::move(step)] {
        while (caller_.RestartIfCrashed() && step(*this)) Pause(4);
      }) {}

void TransactionClient::Pause(int round) {
  const Time most = 2 * kMillisecond << std::min(round, 6);
  caller_.Wait(cluster_.world.random().Between(most / 2, most));
}

Result<InodeId> TransactionClient::Local(PartitionId at, const Operation& operation, meta::LockedBy* by) {
  auto evaluate = [operation](meta::Txn& txn) -> Result<std::string> {
    ASSIGN_OR_RETURN(const InodeId inode, operation(txn));
    proto::CreateResponse response;
    response.mutable_inode()->set_inode_id(inode.value);
    return response.SerializeAsString();
  };
  auto serve = [evaluate](const metaserver::MetaTarget& target, const proto::RequestHeader& in,
                          metaserver::ReplyCallback answer) {
    target.copyset->MutateOnce({.session = in.session_id(),
                                .sequence = in.sequence(),
                                .acknowledged = in.acknowledged(),
                                .withdraw = in.withdraw()},
                               evaluate, [=](const Result<std::string>& reply) {
                                 answer(reply ? *reply : FailureOf(target, reply.error()));
                               });
  };
  ASSIGN_OR_RETURN(const std::string bytes, caller_.Call(at, true, serve, by));
  proto::CreateResponse response;
  CURVEFS_CHECK(response.ParseFromString(bytes));
  return InodeId(response.inode().inode_id());
}

Status TransactionClient::Get(const Id& id, std::string_view key, std::string* value, meta::LockedBy* by) {
  auto request = About<proto::GetRecordsRequest>(id);
  request.add_key(std::string(key));
  proto::GetRecordsResponse response;
  RETURN_IF_ERROR(caller_.Call(meta::PartitionOfKey(key), "GetRecords", request, by, &response));
  *value = response.record(0).value();
  return response.record(0).found() ? Status() : Code::kNotFound;
}

Result<std::optional<TransactionClient::KeyValue>> TransactionClient::First(const Id& id,
                                                                            std::string_view begin,
                                                                            std::string_view end,
                                                                            meta::LockedBy* by) {
  auto request = About<proto::GetRecordsRequest>(id);
  request.set_begin(std::string(begin));
  request.set_end(std::string(end));
  proto::GetRecordsResponse response;
  RETURN_IF_ERROR(caller_.Call(meta::PartitionOfKey(begin), "GetRecords", request, by, &response));
  if (!response.first().found()) return std::nullopt;
  return KeyValue(response.first().key(), response.first().value());
}

Status TransactionClient::Prepare(PartitionId at, const Id& id, PartitionId coordinator, const Part& part,
                                  meta::LockedBy* by) {
  auto request = About<proto::PrepareTransactionRequest>(id);
  request.set_coordinator(coordinator.value);
  ToWire(part, request.mutable_part());
  RETURN_IF_ERROR(caller_.Call(at, "PrepareTransaction", request, by));
  prepared_[at] = {id, caller_.term(at)};
  return {};
}

// Occasionally crashes the partition's leader during the next call. Random crashes rarely hit that window.
void TransactionClient::MaybeCrashLeader(PartitionId partition) {
  World& world = cluster_.world;
  const int leader = world.leader(cluster_.routes.at(partition));
  if (!cluster_.faults_enabled || leader < 0 || !world.random().Percent(4)) return;
  world.At(world.random().Below(8 * kMillisecond),
           [&world, leader] { world.CrashFor(static_cast<size_t>(leader), 200 * kMillisecond); });
}

Status TransactionClient::Commit(PartitionId at, const Id& id, const Part& part,
                                 const std::vector<PartitionId>& participants, meta::LockedBy* by) {
  auto request = About<proto::CommitTransactionRequest>(id);
  ToWire(part, request.mutable_part());
  for (const PartitionId p : participants) {
    request.add_participant(p.value);
    MaybeCrashLeader(p);
  }
  MaybeCrashLeader(at);
  const Term before = caller_.term(at);
  RETURN_IF_ERROR(caller_.Call(at, "CommitTransaction", request, by));
  ++cluster_.counts["commits"];
  cluster_.counts["commits acknowledged by a later leader"] += caller_.term(at) > before;
  return {};
}

Status TransactionClient::Finish(PartitionId at, const Id& id, bool committed) {
  auto request = About<proto::FinishTransactionRequest>(id);
  request.set_committed(committed);
  RETURN_IF_ERROR(caller_.Call(at, "FinishTransaction", request));
  const auto& [own, term] = prepared_[at];
  cluster_.counts["commits finished by a later leader"] += committed && own == id && caller_.term(at) > term;
  return {};
}

Result<meta::Decision> TransactionClient::Resolve(PartitionId at, const Id& id) {
  if (cluster_.bug == ClusterBug::kNoResolve) return meta::Decision();
  proto::ResolveTransactionResponse response;
  RETURN_IF_ERROR(caller_.Call(at, "ResolveTransaction", About<proto::ResolveTransactionRequest>(id), nullptr,
                               &response));
  ++cluster_.counts[response.committed() ? "resolved as committed" : "resolved as aborted"];
  return meta::Decision{.committed = response.committed()};
}

Status TransactionClient::Forget(PartitionId at, const Id& id) {
  return caller_.Call(at, "ForgetTransaction", About<proto::ForgetTransactionRequest>(id));
}

Status TransactionClient::FinishAbandoned() {
  for (const auto& [at, group] : cluster_.routes) {
    proto::ListTransactionsResponse left;
    RETURN_IF_ERROR(caller_.Call(at, "ListTransactions", proto::ListTransactionsRequest(), nullptr, &left));
    for (const auto& intent : left.intent()) {
      const meta::LockedBy old{*TransactionIdOf(intent.transaction()), PartitionId(intent.coordinator()), at,
                               meta::kLockResolveAge};
      RETURN_IF_ERROR(meta::WaitForLock(*this, old, 0));
    }
    for (const auto& decision : left.decision()) {
      const Id id = *TransactionIdOf(decision.transaction());
      for (const uint32_t p : decision.participant())
        RETURN_IF_ERROR(Finish(PartitionId(p), id, decision.committed()));
      RETURN_IF_ERROR(Forget(at, id));
    }
  }
  return {};
}

}  // namespace curvefs::sim
