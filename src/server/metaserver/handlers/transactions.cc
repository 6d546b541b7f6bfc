#include "server/metaserver/handlers/transactions.h"

#include <algorithm>
#include <random>

#include "meta/model/lock_guard.h"
#include "meta/model/ops/loans.h"
#include "meta/model/transaction.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/space.pb.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

constexpr int kMaxListedTransactions = 1'000;  // Per ListTransactions reply.

// ---- Reads

Status FetchRecords(const meta::LockGuard& view, const meta::Reader& reader,
                    const proto::GetRecordsRequest& in, proto::GetRecordsResponse* out) {
  const FsId fs = reader.fs().fs;
  for (const std::string& key : in.key()) {
    ASSIGN_OR_RETURN(const PartitionId partition, meta::CheckReadable(fs, key));
    RETURN_IF_ERROR(meta::CheckPartitionPresent(reader.view(), fs, partition));
    auto* record = out->add_record();
    Status s = view.Get(key, record->mutable_value());
    if (!s.ok() && s.code() != Code::kNotFound) return s;
    record->set_found(s.ok());
  }
  if (in.begin().empty()) return {};
  ASSIGN_OR_RETURN(const PartitionId partition, meta::CheckReadable(fs, in.begin(), in.end()));
  RETURN_IF_ERROR(meta::CheckPartitionPresent(reader.view(), fs, partition));
  return view.Scan(in.begin(), in.end(), [&](std::string_view key, std::string_view value) {
    out->mutable_first()->set_key(key.data(), key.size());
    out->mutable_first()->set_value(value.data(), value.size());
    out->mutable_first()->set_found(true);
    return false;
  });
}

Status GetRecords(const MetaTarget& target, const meta::Reader& reader, const proto::GetRecordsRequest& in,
                  proto::GetRecordsResponse* out) {
  if (in.key_size() > static_cast<int>(meta::kMaxTransactionKeys))
    return TooManyItems("keys", meta::kMaxTransactionKeys);
  ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIdOf(in.transaction()));
  const meta::LockGuard view(reader.view(), reader.fs(), target.copyset->now(), id);
  Status s = FetchRecords(view, reader, in, out);
  if (s.code() == Code::kLocked) target.copyset->set_locked_by(view.by());
  return s;
}

Status ListTransactions(const MetaTarget& target, const meta::Reader& reader,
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

// Returns the transaction that a request names, if the partition is in this copyset.
Result<meta::TransactionId> TransactionIn(const meta::Txn& txn, PartitionId partition,
                                          const std::string& encoded) {
  ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIdOf(encoded));
  RETURN_IF_ERROR(meta::CheckPartitionPresent(txn.view(), txn.fs().fs, partition));
  return id;
}

Status CommitIn(const MetaTarget& target, meta::Txn& txn, PartitionId coordinator,
                const proto::CommitTransactionRequest& in) {
  ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIn(txn, coordinator, in.transaction()));
  ASSIGN_OR_RETURN(const meta::TransactionPart part, FromWire(in.part()));
  std::vector<PartitionId> participants;
  for (const uint32_t p : in.participant()) participants.emplace_back(p);
  meta::LockedBy by;
  const Status s = meta::Commit(txn, coordinator, id, part, std::move(participants), &by);
  if (s.code() == Code::kLocked) target.copyset->set_locked_by(by);
  return s;
}

Status CommitTransaction(const MetaTarget& target, meta::Txn& txn, const proto::CommitTransactionRequest& in,
                         proto::CommitTransactionResponse*) {
  return CommitIn(target, txn, PartitionId(in.header().partition_id()), in);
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
    RETURN_IF_ERROR(proto::ParseRequest(job_.request.request(), &in));
    const InodeId from(in.from_inode_id());
    // The lender checks a source in a snapshot.
    const bool needs_proof = target_.subdir && job_.request.snapshot_id() != 0;
    if (needs_proof) in.set_from_inode_id(in.to_inode_id());
    RETURN_IF_ERROR(Authorize(&in));
    if (PartitionOf(InodeId(in.to_inode_id())) != coordinator()) return Code::kWrongPartition;
    job_.lend.mutable_header()->set_partition_id(PartitionOf(from).value);
    if (needs_proof) {
      RETURN_IF_ERROR(target_.copyset->exchange().CheckPartitionKnown(job_.fs.fs, PartitionOf(from)));
      job_.lend.mutable_proof()->set_inode_id(from.value);
      job_.lend.mutable_proof()->set_mac(job_.request.source_mac());
      job_.lend.set_top_inode_id(tree_->top().value);
    } else {
      job_.lend.set_inode_id(from.value);
    }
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

Status ConcludeClone(const MetaTarget& target, meta::Txn& txn, const proto::BorrowRangeRequest& in,
                     proto::RunTransactionResponse* out) {
  proto::BorrowRangeResponse borrowed;
  RETURN_IF_ERROR(BorrowRange(target, txn, in, &borrowed));
  proto::CloneRangeResponse cloned;
  cloned.set_bytes(in.range().len());
  *cloned.mutable_to() = borrowed.inode();
  out->set_response(cloned.SerializeAsString());
  return {};
}

// Returns kWrongPartition if the job needs another copyset.
Status RunJobLocally(const MetaTarget& target, meta::Txn& txn, TransactionJob& job,
                     proto::RunTransactionResponse* out) {
  if (!job.unchecked.empty()) return Code::kWrongPartition;
  if (job.evaluate) {
    ASSIGN_OR_RETURN(*out->mutable_response(), job.evaluate(txn));
    return {};
  }
  RETURN_IF_ERROR(
      meta::CheckPartitionPresent(txn.view(), job.fs.fs, PartitionId(job.lend.header().partition_id())));
  proto::LendRangeResponse lent;
  RETURN_IF_ERROR(LendRange(target, txn, job.lend, &lent));
  *job.borrow.mutable_range() = lent.range();
  return ConcludeClone(target, txn, job.borrow, out);
}

// The request first runs as an ordinary mutation, which also finds the reply to an earlier attempt.
void RunTransaction(const MetaTarget& target, std::shared_ptr<proto::RunTransactionRequest> request,
                    ReplyCallback reply) {
  const auto job = std::make_shared<std::optional<TransactionJob>>();
  auto evaluate = [job](const MetaTarget& at, meta::Txn& txn, const proto::RunTransactionRequest& in,
                        proto::RunTransactionResponse* out) -> Status {
    job->reset();
    if (in.header().session_id() == 0) return {Code::kInvalid, "RunTransaction requires a session"};
    ASSIGN_OR_RETURN(*job, JobBuilder(at, txn, in).Build());
    return RunJobLocally(at, txn, **job, out);
  };
  auto pass_on = [drive = target.drive, job, reply = std::move(reply)](std::string encoded) {
    proto::RunTransactionResponse response;
    if (*job && drive && response.ParseFromString(encoded) &&
        response.header().status() == proto::WRONG_PARTITION)
      return drive(std::move(**job), reply);
    reply(std::move(encoded));
  };
  RunMutation<proto::RunTransactionResponse>(evaluate, target, request, std::move(pass_on));
}

void ConcludeTransaction(const MetaTarget& target, std::shared_ptr<proto::ConcludeTransactionRequest> request,
                         ReplyCallback reply) {
  auto conclude = [](const MetaTarget& at, meta::Txn& txn, const proto::ConcludeTransactionRequest& in,
                     proto::RunTransactionResponse* out) -> Status {
    out->set_attempt(in.attempt());
    out->set_response(in.response());
    if (!in.has_commit()) return in.has_borrow() ? ConcludeClone(at, txn, in.borrow(), out) : Status();
    const Status s = CommitIn(at, txn, PartitionId(in.header().partition_id()), in.commit());
    return s.code() == Code::kStale ? Status(Code::kInterrupted) : s;
  };
  RunMutation<proto::RunTransactionResponse>(conclude, target, request, std::move(reply),
                                             request->has_commit() ? kUncheckedRequest : kClientRequest);
}

Status PrepareTransaction(const MetaTarget& target, meta::Txn& txn,
                          const proto::PrepareTransactionRequest& in, proto::PrepareTransactionResponse*) {
  const PartitionId partition(in.header().partition_id());
  ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIn(txn, partition, in.transaction()));
  ASSIGN_OR_RETURN(const meta::TransactionPart part, FromWire(in.part()));
  if (target.copyset->delegations().table().draining()) return {Code::kStale, "a snapshot is being taken"};
  RETURN_IF_ERROR(target.copyset->exchange().CheckPartitionKnown(txn.fs().fs, PartitionId(in.coordinator())));
  meta::LockedBy by;
  const Status s = meta::Prepare(txn, partition, id, PartitionId(in.coordinator()), part, &by);
  if (s.code() == Code::kLocked) target.copyset->set_locked_by(by);
  RETURN_IF_ERROR(s);
  return part.writes.empty() ? Status() : ReservePreparedQuotas(target, txn, partition, id);
}

Status FinishTransaction(const MetaTarget&, meta::Txn& txn, const proto::FinishTransactionRequest& in,
                         proto::FinishTransactionResponse*) {
  const PartitionId partition(in.header().partition_id());
  ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIn(txn, partition, in.transaction()));
  txn.BypassQuotas();  // The transaction has already been decided.
  return meta::Finish(txn, partition, id, in.committed());
}

Status ResolveTransaction(const MetaTarget&, meta::Txn& txn, const proto::ResolveTransactionRequest& in,
                          proto::ResolveTransactionResponse* out) {
  const PartitionId coordinator(in.header().partition_id());
  ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIn(txn, coordinator, in.transaction()));
  ASSIGN_OR_RETURN(const meta::Decision decision, meta::Resolve(txn, coordinator, id));
  out->set_committed(decision.committed);
  for (const PartitionId p : decision.participants) out->add_participant(p.value);
  return {};
}

Status ForgetTransaction(const MetaTarget&, meta::Txn& txn, const proto::ForgetTransactionRequest& in,
                         proto::ForgetTransactionResponse*) {
  const PartitionId coordinator(in.header().partition_id());
  ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIn(txn, coordinator, in.transaction()));
  return meta::Forget(txn, coordinator, id);
}

}  // namespace

std::vector<MetaMethod> TransactionMethods() {
  return {
      CustomMethod(MetaCall::kRunTransaction, &RunTransaction, /*mutates=*/true),
      CustomMethod(MetaCall::kConcludeTransaction, &ConcludeTransaction, /*mutates=*/true),
      Method(MetaCall::kGetRecords, &GetRecords, kUncheckedRequest),
      Method(MetaCall::kListTransactions, &ListTransactions, kUncheckedRequest),
      Method(MetaCall::kPrepareTransaction, &PrepareTransaction, kUncheckedRequest),
      Method(MetaCall::kCommitTransaction, &CommitTransaction, kUncheckedRequest),
      Method(MetaCall::kFinishTransaction, &FinishTransaction, kUncheckedRequest),
      Method(MetaCall::kResolveTransaction, &ResolveTransaction, kUncheckedRequest),
      Method(MetaCall::kForgetTransaction, &ForgetTransaction, kUncheckedRequest),
  };
}

}  // namespace curvefs::metaserver::calls
