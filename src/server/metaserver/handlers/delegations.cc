// Handlers for delegations (docs/design/coherence.md). metaserver.proto documents each method.

#include "common/base/limits.h"
#include "meta/model/keys.h"
#include "meta/model/ops/operations.h"
#include "meta/proto/meta_methods.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

constexpr size_t kMaxDelegatedRangeBytes = 256 << 10;
constexpr int kMaxWatchedFilesPerGrant = 100'000;

Status CheckRecallable(const MetaTarget& target, const proto::RequestHeader& header) {
  if (header.session_id() != 0 && target.link) return {};
  return {Code::kInvalid, "delegations require a session on the native RPC transport, not gRPC"};
}

void EncodeAccountOf(PartitionId partition, const meta::DelegationAccount& account,
                     proto::DelegationAccount* out) {
  out->set_partition_id(partition.value);
  out->set_record(meta::EncodeAccount(account));
}

// ---- Reading

bool CoversForSession(const MetaTarget& target, uint64_t session, const meta::Inode& inode) {
  const auto* entry = target.copyset->delegations().table().FindCovering(target.fs, inode);
  return entry != nullptr && entry->session == session;
}

// Reads records of an inode that is delegated to the session. They change only through its own requests.
Status ReadRange(const MetaTarget& target, const meta::Reader& reader, uint64_t session,
                 std::string_view begin, std::string_view end, proto::DelegatedRange* out) {
  const InodeId owner = meta::OwnerOfKey(target.fs, begin);
  if (!owner || begin >= end || end > kv::PrefixEnd(begin.substr(0, meta::kInodePrefix)))
    return {Code::kInvalid, "invalid key range: it must lie within one record kind of one inode"};
  const auto inode = reader.GetInode(owner);
  if (!inode && inode.error().code() != Code::kNotFound) return inode.error();
  if (!inode || !CoversForSession(target, session, *inode))
    return {Code::kStale, "no delegation of the session covers the inode"};

  out->set_begin(begin.data(), begin.size());
  out->set_end(end.data(), end.size());
  kv::WriteBatch records;
  RETURN_IF_ERROR(reader.view().Scan(begin, end, [&](std::string_view key, std::string_view value) {
    if (records.encoded().size() >= kMaxDelegatedRangeBytes) {
      out->set_end(key.data(), key.size());
      return false;
    }
    records.Set(key, value);
    if (meta::KindOfKey(key) != meta::KeyKind::kDentry) return true;
    // The inode is only a prefetch. If it cannot be read, the client gets the error when it needs it.
    const auto child = reader.GetInode(meta::DecodeDentry(value).value_or(meta::Dentry()).inode);
    if (child && !child->is_dir() && CoversForSession(target, session, *child))
      records.Set(meta::InodeKey(target.fs, child->id), meta::EncodeInode(*child));
    return true;
  }));
  out->set_records(std::string(records.encoded()));
  return {};
}

Status ReadDelegated(const MetaTarget& target, const meta::Reader& reader,
                     const proto::ReadDelegatedRequest& in, proto::ReadDelegatedResponse* out) {
  RETURN_IF_ERROR(TouchSession(target, in.header()));
  return ReadRange(target, reader, in.header().session_id(), in.begin(), in.end(), out->mutable_range());
}

// The records are added after the commit, so that they do not pass through the log and the reply cache.
std::string WithFirstRecords(const MetaTarget& target, const proto::AcquireDelegationRequest& in,
                             std::string encoded) {
  proto::AcquireDelegationResponse response;
  if (!response.ParseFromString(encoded) || response.header().status() != proto::OK) return encoded;
  size_t bytes = 0;
  const auto add_watched = [&](uint64_t inode, proto::AcquireDelegationResponse* grant) {
    const WatchTable& watches = target.copyset->read_leases().watches();
    for (const InodeId file :
         watches.WatchedByOthers({target.fs, InodeId(inode)}, in.header().session_id())) {
      if (grant->watched_inode_id_size() < kMaxWatchedFilesPerGrant) grant->add_watched_inode_id(file.value);
    }
  };
  add_watched(in.inode_id(), &response);
  for (int i = 0; i < std::min(response.next_size(), in.next_inode_id_size()); ++i) {
    if (response.next(i).header().status() == proto::OK)
      add_watched(in.next_inode_id(i), response.mutable_next(i));
  }
  const auto add = [&](uint64_t inode, meta::KeyKind contents, proto::AcquireDelegationResponse* grant) {
    for (const meta::KeyKind kind : {meta::KeyKind::kInode, contents}) {
      const std::string begin = meta::InodePrefix(target.fs, kind, InodeId(inode));
      const Status read = ReadRange(target, target.copyset->AppliedState(target.fs), in.header().session_id(),
                                    begin, kv::PrefixEnd(begin), grant->add_range());
      if (!read.ok()) return grant->clear_range();  // The client requests them separately.
    }
    bytes += grant->ByteSizeLong();
  };
  add(in.inode_id(), in.regular_file() ? meta::KeyKind::kXattr : meta::KeyKind::kDentry, &response);
  for (int i = 0; i < std::min(response.next_size(), in.next_inode_id_size()) && bytes < kMaxListedBytes;
       ++i) {
    if (response.next(i).header().status() == proto::OK)
      add(in.next_inode_id(i), meta::KeyKind::kDentry, response.mutable_next(i));
  }
  return response.SerializeAsString();
}

// ---- Delegated operations

// Evaluates the operations of one ApplyOperations request.
class DelegatedBatch {
 public:
  DelegatedBatch(const MetaTarget& target, meta::Txn& txn, uint64_t session)
      : target_(target),
        txn_(txn),
        session_(session),
        records_(target.copyset->delegations(), txn, session) {}

  Status Apply(const proto::ApplyOperationsRequest& in, proto::ApplyOperationsResponse* out) {
    if (static_cast<size_t>(in.operation_size()) > kMaxDelegatedOperations)
      return TooManyItems("operations", kMaxDelegatedOperations);
    if (static_cast<size_t>(in.returned_inode_id_size()) > kMaxSessionDelegations)
      return TooManyItems("delegations", kMaxSessionDelegations);
    for (const auto& operation : in.operation()) {
      const InodeId new_inode(operation.new_inode_id());
      if (new_inode) RETURN_IF_ERROR(records_.ConsumeInodeId(new_inode));
      txn_.BeginDelegatedOperation(Timestamp{operation.time_ns()}, new_inode);
      RETURN_IF_ERROR(Evaluate(static_cast<proto::MetaCall>(operation.method()), operation.request()));
      if (txn_.moves_directory()) return {Code::kInvalid, "a directory cannot be moved under a delegation"};
    }
    // One operation must not exempt the others. The holder has compared required space with its allowance.
    txn_.ResetQuotaChecks();

    for (const auto& charge : in.charge())
      RETURN_IF_ERROR(records_.Charge(PartitionId(charge.partition_id()), {charge.bytes(), charge.inodes()}));
    for (const uint64_t inode : in.returned_inode_id()) RETURN_IF_ERROR(records_.Return(InodeId(inode)));
    if (in.return_all()) RETURN_IF_ERROR(records_.ReturnAll());
    ASSIGN_OR_RETURN(const auto accounts, records_.Finish());
    for (const auto& [partition, account] : accounts) EncodeAccountOf(partition, account, out->add_account());
    return {};
  }

 private:
  template <typename Request>
  Status ParseAndAuthorize(std::string_view bytes, Request* request) {
    RETURN_IF_ERROR(proto::ParseRequest(bytes, request));
    return ConfineOperation(target_, txn_, session_, request, &subtree_);
  }

  Status Evaluate(proto::MetaCall method, std::string_view bytes) {
    if (method == proto::MetaCall::kAppendChunks) return EvaluateAppend(bytes);
    if (method == proto::MetaCall::kReplaceChunks) {
      // A compaction that is skipped leaves the data unchanged.
      proto::ReplaceChunksRequest request;
      proto::ReplaceChunksResponse response;
      RETURN_IF_ERROR(ParseAndAuthorize(bytes, &request));
      const size_t known = txn_.new_objects().size();
      RETURN_IF_ERROR(ReplaceChunks(target_, txn_, request, &response));
      for (const auto& file : request.file())
        RETURN_IF_ERROR(ReleaseSkipped(file.inode_id(), file.after(), known));
      return {};
    }
    std::optional<Status> status;
    meta::ForEachOpType([&]<typename Op>() {
      if constexpr (proto::HasRpc<Op> && meta::kIsMutation<Op>) {
        if (method == proto::OpRpc<Op>::kCall) status = EvaluateOp<Op>(bytes);
      }
    });
    return status ? *std::move(status) : Status(Code::kInvalid, "this method cannot run under a delegation");
  }

  template <typename Op>
  Status EvaluateOp(std::string_view bytes) {
    using Rpc = proto::OpRpc<Op>;
    typename Rpc::Request request;
    RETURN_IF_ERROR(ParseAndAuthorize(bytes, &request));
    RETURN_IF_ERROR(Rpc::Validate(request));
    const Op op = Rpc::DecodeRequest(request);
    ASSIGN_OR_RETURN(const auto reply, op.Evaluate(txn_));
    if constexpr (std::is_same_v<Op, meta::CreateOp>) {
      if (reply.is_dir()) return records_.GrantNewDirectory(reply);
    }
    return {};
  }

  Status EvaluateAppend(std::string_view bytes) {
    proto::AppendChunksRequest request;
    proto::AppendChunksResponse response;
    RETURN_IF_ERROR(ParseAndAuthorize(bytes, &request));
    const size_t known = txn_.new_objects().size();
    RETURN_IF_ERROR(AppendChunks(target_, txn_, request, &response));
    for (const auto& file : response.file()) {
      // The holder may have deleted the file, and the leader purged it, before its data was stored.
      if (file.status() != proto::OK && file.status() != proto::NOT_FOUND) return FromWire(file.status());
    }
    for (const auto& file : request.file())
      RETURN_IF_ERROR(ReleaseSkipped(file.inode_id(), file.chunk(), known));
    return {};
  }

  // The holder does not learn that an operation was skipped, so the leader releases the volume space of its
  // objects. The transaction had `known` new objects before the operation.
  Status ReleaseSkipped(uint64_t file, const google::protobuf::RepeatedPtrField<proto::S3ChunkInfo>& chunks,
                        size_t known) {
    const auto added = std::span(txn_.new_objects()).subspan(known);
    for (const proto::S3ChunkInfo& chunk : chunks) {
      if (!chunk.has_location() ||
          std::ranges::find(added, ObjectId(chunk.chunk_id()), &meta::ObjectRef::object_id) != added.end())
        continue;
      ASSIGN_OR_RETURN(const meta::ChunkRecord record, FromWire(InodeId(file), chunk));
      RETURN_IF_ERROR(meta::ReleaseUnusedObject(txn_, PartitionOf(record.object_inode), record.location));
    }
    return {};
  }

  const MetaTarget& target_;
  meta::Txn& txn_;
  const uint64_t session_;
  DelegationTxn records_;
  std::optional<meta::Subtree> subtree_;
};

Result<meta::Inode> CheckGrantable(const MetaTarget& target, const proto::AcquireDelegationRequest& in,
                                   uint64_t id, bool regular_file) {
  auto inode = target.copyset->delegations().CheckGrantable({target.fs, InodeId(id)}, regular_file,
                                                            in.header().session_id());
  if (inode && inode->snapshots_digest != 0 && !in.knows_directory_snapshots())
    return Fail(Code::kBusy, "a directory with snapshots is not delegated to a client of version 0.1.0");
  return inode;
}

Status GrantDelegation(const MetaTarget& target, meta::Txn& txn, const proto::AcquireDelegationRequest& in,
                       proto::AcquireDelegationResponse* out) {
  const uint64_t session = in.header().session_id();
  DelegationManager& manager = target.copyset->delegations();
  ASSIGN_OR_RETURN(const meta::Inode inode, CheckGrantable(target, in, in.inode_id(), in.regular_file()));
  proto::GetUsageRequest any;
  ASSIGN_OR_RETURN(const InodeId subtree, Confine(target, txn, session, &any));
  DelegationTxn records(manager, txn, session);
  const auto grant = [&](const meta::Inode& wanted, proto::AcquireDelegationResponse* reply) -> Status {
    ASSIGN_OR_RETURN(const meta::Delegation delegation, records.Grant(wanted, subtree));
    reply->set_under_quota(delegation.under_quota);
    reply->set_hash_seed(txn.fs().hash_seed);
    reply->set_chunk_size(txn.fs().chunk_size);
    reply->set_encrypted(txn.fs().encrypted);
    return {};
  };
  RETURN_IF_ERROR(grant(inode, out));
  for (size_t entries = 0; const uint64_t id : in.next_inode_id()) {
    const auto dir = CheckGrantable(target, in, id, /*regular_file=*/false);
    // Tenants and other owners must not come to depend on this session. A further quota could reduce the
    // allowance for the other delegations.
    const bool suitable = dir && !target.covers_tenants && inode.is_dir() &&
                          PartitionOf(dir->id) == PartitionOf(inode.id) && dir->uid == inode.uid &&
                          dir->length <= kMaxPredictedEntries && (dir->flags & meta::kHasQuota) == 0;
    if (suitable && (entries += dir->length) > kMaxPredictedEntries) break;
    proto::AcquireDelegationResponse* next = out->add_next();
    if (!suitable || !grant(*dir, next).ok()) next->mutable_header()->set_status(proto::BUSY);
  }
  ASSIGN_OR_RETURN(const auto accounts, records.Finish());
  manager.table().SetLink(session, target.link, /*create=*/true);
  EncodeAccountOf(PartitionOf(inode.id), accounts.at(PartitionOf(inode.id)), out->mutable_account());
  out->set_valid_ms(static_cast<uint32_t>(manager.validity() / std::chrono::milliseconds(1)));
  return {};
}

void AcquireDelegation(const MetaTarget& target, std::shared_ptr<proto::AcquireDelegationRequest> request,
                       ReplyCallback reply) {
  if (Status s = CheckRecallable(target, request->header()); !s.ok()) return reply(FailureOf(target, s));
  if (static_cast<size_t>(request->next_inode_id_size()) > kMaxPredictedDirectories)
    return reply(FailureOf(target, TooManyItems("directories", kMaxPredictedDirectories)));
  // A refusal needs no commit. It is safe even for a retry, because the leader recalls any delegation that
  // the client does not know about.
  if (target.group->leads() &&
      CheckInSubtree(target, target.copyset->ProposedState(target.fs), request.get()).ok()) {
    const auto inode = CheckGrantable(target, *request, request->inode_id(), request->regular_file());
    if (!inode && inode.error().code() == Code::kBusy) return reply(FailureOf(target, inode.error()));
  }
  auto add_records = [target, request, reply = std::move(reply)](std::string encoded) {
    reply(WithFirstRecords(target, *request, std::move(encoded)));
  };
  RunMutation<proto::AcquireDelegationResponse>(&GrantDelegation, target, request, std::move(add_records),
                                                kHolderRequest);
}

Status ApplyOperations(const MetaTarget& at, meta::Txn& txn, const proto::ApplyOperationsRequest& in,
                       proto::ApplyOperationsResponse* out) {
  MetaTarget target = at;
  target.fs = txn.fs().fs;
  RETURN_IF_ERROR(CheckRecallable(target, in.header()));
  target.copyset->delegations().table().SetLink(in.header().session_id(), target.link, /*create=*/false);
  return DelegatedBatch(target, txn, in.header().session_id()).Apply(in, out);
}

}  // namespace

std::vector<MetaMethod> DelegationMethods() {
  return {
      CustomMethod(MetaCall::kAcquireDelegation, &AcquireDelegation, /*mutates=*/true),
      Method(MetaCall::kReadDelegated, &ReadDelegated, kControlRequest),
      Method(MetaCall::kApplyOperations, &ApplyOperations, kHolderRequest),
  };
}

}  // namespace curvefs::metaserver::calls
