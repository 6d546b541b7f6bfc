#include "server/metaserver/handlers/transactions.h"

#include <algorithm>
#include <random>

#include "meta/model/lock_guard.h"
#include "meta/model/ops/loans.h"
#include "meta/model/transaction.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/space.pb.h"
#include "server/metaserver/handlers/handler_call.h"
#include "server/metaserver/handlers/inodes.h"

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

Status EvaluateCommit(meta::Txn& txn, PartitionId coordinator, const meta::TransactionId& id,
                      const proto::CommitTransactionRequest& in, proto::CommitTransactionResponse*,
                      meta::LockedBy* by) {
  ASSIGN_OR_RETURN(const meta::TransactionPart part, FromWire(in.part()));
  std::vector<PartitionId> participants;
  for (const uint32_t p : in.participant()) participants.emplace_back(p);
  return meta::Commit(txn, coordinator, id, part, std::move(participants), by);
}

// ---- Operations that the leader coordinates

// Decodes and authorizes the operation of one RunTransaction request.
class JobBuilder {
 public:
  JobBuilder(const MetaTarget& target, const meta::Reader& state, const proto::RunTransactionRequest& request)
      : target_(target), state_(state), job_{request, state.fs(), target.principal} {
    job_.fs.track_usage = false;
  }

  Result<TransactionJob> Build() && {
    RETURN_IF_ERROR(meta::CheckPartitionPresent(state_.view(), job_.fs.fs, coordinator()));
    RETURN_IF_ERROR(AddOperation());
    if (reserved()) {
      proto::AcquireDelegationRequest probe;  // Its rule requires an inode of the token's own.
      probe.set_inode_id(reserved().value);
      RETURN_IF_ERROR(Authorize(&probe));
    }
    for (const InodeId inode : job_.unchecked)
      RETURN_IF_ERROR(target_.copyset->exchange().CheckPartitionKnown(job_.fs.fs, PartitionOf(inode)));
    return std::move(job_);
  }

 private:
  PartitionId coordinator() const { return PartitionId(job_.request.header().partition_id()); }
  InodeId reserved() const { return InodeId(job_.request.reserved_inode_id()); }

  Status Authorize(google::protobuf::Message* request) {
    return ConfineOperation(target_, state_, job_.request.header().session_id(), request, &tree_,
                            &job_.unchecked);
  }
  Status Parse(google::protobuf::Message* request) {
    RETURN_IF_ERROR(proto::ParseRequest(job_.request.request(), request));
    return Authorize(request);
  }

  Status AddOperation() {
    switch (static_cast<proto::MetaCall>(job_.request.method())) {
      case proto::MetaCall::kCreate:
        return Add<meta::CreateOp>();
      case proto::MetaCall::kLink:
        return Add<meta::LinkOp>();
      case proto::MetaCall::kUnlink:
        return Add<meta::UnlinkOp>();
      case proto::MetaCall::kRemoveDirectory:
        return Add<meta::RemoveDirectoryOp>();
      case proto::MetaCall::kRename:
        return Add<meta::RenameOp>();
      case proto::MetaCall::kUndelete:
        return Add<meta::UndeleteOp>();
      case proto::MetaCall::kCloneRange:
        return AddClone();
      case proto::MetaCall::kMoveSpace:
        return AddMoveSpace();
      default:
        return {Code::kInvalid, "this method cannot run as a transaction"};
    }
  }

  // The rules for squashing tokens cannot see other copysets. They need the parent of a file, and a linked
  // inode.
  template <typename Op, typename Rpc = proto::OpRpc<Op>>
  Status Add() {
    typename Rpc::Request request;
    RETURN_IF_ERROR(Parse(&request));
    RETURN_IF_ERROR(Rpc::Validate(request));
    Op op = Rpc::DecodeRequest(request);
    if constexpr (std::is_same_v<Op, meta::CreateOp>) {
      if (!S_ISDIR(op.mode)) return {Code::kInvalid, "a transaction can create only a directory"};
      op.reserved = reserved();
    } else if constexpr (std::is_same_v<Op, meta::RenameOp>) {
      op.whiteout = reserved();
    } else if constexpr (std::is_same_v<Op, meta::LinkOp>) {
      if (PartitionOf(op.inode) != coordinator()) return Code::kWrongPartition;
    }
    job_.evaluate = [op, top = tree_ ? tree_->top() : InodeId()](meta::Txn& txn) -> Result<std::string> {
      ASSIGN_OR_RETURN(auto reply, op.Evaluate(txn));
      if (top) RETURN_IF_ERROR(meta::AnchorOrphans(txn, top));
      typename Rpc::Response response;
      Rpc::EncodeReply(txn.fs().fs, std::move(reply), &response);
      return response.SerializeAsString();
    };
    return {};
  }

  Status AddClone() {
    proto::CloneRangeRequest in;
    RETURN_IF_ERROR(Parse(&in));
    if (PartitionOf(InodeId(in.to_inode_id())) != coordinator()) return Code::kWrongPartition;
    job_.lend.mutable_header()->set_partition_id(PartitionOf(InodeId(in.from_inode_id())).value);
    job_.lend.set_inode_id(in.from_inode_id());
    job_.lend.set_offset(in.from_offset());
    job_.lend.set_len(in.len());
    job_.lend.set_snapshot_id(job_.request.snapshot_id());
    std::random_device random;
    const uint64_t first = std::uniform_int_distribution<uint64_t>()(random);
    for (uint32_t i = 0; i < meta::kMaxLoansPerCall; ++i) job_.lend.add_loan_id((first + i) | meta::kLoanBit);
    job_.borrow.set_inode_id(in.to_inode_id());
    job_.borrow.set_offset(in.to_offset());
    job_.borrow.set_kill_suid_gid(in.kill_suid_gid());
    return {};
  }

  Status AddMoveSpace() {
    proto::MoveSpaceRequest in;
    RETURN_IF_ERROR(Parse(&in));
    job_.evaluate = [in](meta::Txn& txn) -> Result<std::string> {
      const Status moved =
          meta::MoveSpace(txn, {PartitionId(in.from().partition_id()), in.from().owner()},
                          {PartitionId(in.to().partition_id()), in.to().owner()}, FromWire(in.extents()));
      if (moved.ok()) return std::string();
      // A transaction starts over after kStale, so a lack of space is reported with another code.
      return Fail(moved.code() == Code::kStale ? Code::kNoSuchExtent : moved.code(), moved.message());
    };
    return {};
  }

  const MetaTarget& target_;
  const meta::Reader& state_;
  TransactionJob job_;
  std::optional<meta::Subtree> tree_;
};

Status ConcludeClone(meta::Txn& txn, const proto::BorrowRangeRequest& in,
                     proto::RunTransactionResponse* out) {
  proto::BorrowRangeResponse borrowed;
  RETURN_IF_ERROR(BorrowRange(txn, in, &borrowed));
  proto::CloneRangeResponse cloned;
  cloned.set_bytes(in.range().len());
  *cloned.mutable_to() = borrowed.inode();
  out->set_response(cloned.SerializeAsString());
  return {};
}

// Returns kWrongPartition if the job needs another copyset.
Status RunJobLocally(ReplicatedCopyset* copyset, meta::Txn& txn, TransactionJob& job,
                     proto::RunTransactionResponse* out) {
  if (!job.unchecked.empty()) return Code::kWrongPartition;
  if (job.evaluate) {
    ASSIGN_OR_RETURN(*out->mutable_response(), job.evaluate(txn));
    return {};
  }
  RETURN_IF_ERROR(
      meta::CheckPartitionPresent(txn.view(), job.fs.fs, PartitionId(job.lend.header().partition_id())));
  proto::LendRangeResponse lent;
  RETURN_IF_ERROR(EvaluateLendRange(copyset, txn, job.lend, &lent));
  *job.borrow.mutable_range() = lent.range();
  return ConcludeClone(txn, job.borrow, out);
}

}  // namespace

// The request first runs as an ordinary mutation, which also finds the reply to an earlier attempt.
void RunTransaction(const MetaTarget& at, std::string_view bytes, ReplyCallback reply) {
  MetaTarget target = at;
  const auto request = Decode<proto::RunTransactionRequest>(target, bytes, reply);
  if (!request) return;
  const auto job = std::make_shared<std::optional<TransactionJob>>();
  auto evaluate = [target, job](meta::Txn& txn, const proto::RunTransactionRequest& in,
                                proto::RunTransactionResponse* out) -> Status {
    job->reset();
    if (in.header().session_id() == 0) return {Code::kInvalid, "RunTransaction requires a session"};
    ASSIGN_OR_RETURN(*job, JobBuilder(target, txn, in).Build());
    return RunJobLocally(target.copyset, txn, **job, out);
  };
  auto pass_on = [drive = target.drive, job, reply = std::move(reply)](std::string encoded) {
    proto::RunTransactionResponse response;
    if (*job && drive && response.ParseFromString(encoded) &&
        response.header().status() == proto::WRONG_PARTITION)
      return drive(std::move(**job), reply);
    reply(std::move(encoded));
  };
  RunMutation<proto::RunTransactionRequest, proto::RunTransactionResponse>(evaluate, at, bytes,
                                                                           std::move(pass_on));
}

void ConcludeTransaction(const MetaTarget& at, std::string_view bytes, ReplyCallback reply) {
  MetaTarget target = at;
  const auto request = Decode<proto::ConcludeTransactionRequest>(target, bytes, reply);
  if (!request) return;
  auto conclude = [target](meta::Txn& txn, const proto::ConcludeTransactionRequest& in,
                           proto::RunTransactionResponse* out) -> Status {
    out->set_attempt(in.attempt());
    out->set_response(in.response());
    if (!in.has_commit()) return in.has_borrow() ? ConcludeClone(txn, in.borrow(), out) : Status();
    const PartitionId coordinator(in.header().partition_id());
    RETURN_IF_ERROR(meta::CheckPartitionPresent(txn.view(), target.fs, coordinator));
    ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIdOf(in.commit().transaction()));
    meta::LockedBy by;
    const Status s = EvaluateCommit(txn, coordinator, id, in.commit(), nullptr, &by);
    if (s.code() == Code::kLocked) target.copyset->set_locked_by(by);
    return s.code() == Code::kStale ? Status(Code::kInterrupted) : s;
  };
  RunMutation<proto::ConcludeTransactionRequest, proto::RunTransactionResponse>(
      conclude, at, bytes, std::move(reply), request->has_commit() ? kUncheckedRequest : kClientRequest);
}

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
    RETURN_IF_ERROR(
        target.copyset->exchange().CheckPartitionKnown(txn.fs().fs, PartitionId(in.coordinator())));
    RETURN_IF_ERROR(meta::Prepare(txn, partition, id, PartitionId(in.coordinator()), part, by));
    return part.writes.empty() ? Status() : ReservePreparedQuotas(target, txn, partition, id);
  };
  RunOnTransaction<proto::PrepareTransactionRequest, proto::PrepareTransactionResponse>(
      prepare, target, bytes, std::move(reply));
}

void CommitTransaction(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  RunOnTransaction<proto::CommitTransactionRequest, proto::CommitTransactionResponse>(
      &EvaluateCommit, target, bytes, std::move(reply));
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
