// Handlers for the repair lock (docs/design/metadata.md). metaserver.proto documents each method.

#include "common/base/bytes.h"
#include "common/base/limits.h"
#include "meta/model/keys.h"
#include "meta/model/well_formed.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

// The holder may write the records of the file system, but not its super block, sessions or transactions.
bool MayWrite(meta::KeyKind kind) {
  switch (kind) {
    case meta::KeyKind::kInode:
    case meta::KeyKind::kDentry:
    case meta::KeyKind::kChunk:
    case meta::KeyKind::kXattr:
    case meta::KeyKind::kOrphan:
    case meta::KeyKind::kTombstone:
    case meta::KeyKind::kFree:
    case meta::KeyKind::kRefs:
    case meta::KeyKind::kLink:
    case meta::KeyKind::kShared:
    case meta::KeyKind::kLoan:
    case meta::KeyKind::kQuota:
    case meta::KeyKind::kSource:
    case meta::KeyKind::kCatalog:
    case meta::KeyKind::kDirectoryCatalog:
    case meta::KeyKind::kMarker:
    case meta::KeyKind::kVersion:
    case meta::KeyKind::kPin:
    case meta::KeyKind::kRetained:
    case meta::KeyKind::kSpace:
    case meta::KeyKind::kVolume:
    case meta::KeyKind::kPartition:
      return true;
    default:
      return false;
  }
}

// The holder may write to any partition of the file system in this copyset.
bool MayWriteIn(const meta::Txn& txn, std::string_view key) {
  if (key.size() < meta::kKeyHeader || GetBe(key.data(), 4) != txn.fs().fs.value) return false;
  const PartitionId partition = meta::PartitionOfKey(key);
  std::string counters;
  return partition == PartitionId(0) ||
         txn.view().Get(meta::PartitionKey(txn.fs().fs, partition), &counters).ok();
}

// Applies one record. Orphans and freed objects are registered as if the operation had been evaluated here.
Status WriteOne(meta::Txn& txn, kv::RecordType type, std::string_view key, std::string_view value) {
  meta::ParsedKey parsed;
  const bool known = meta::ParseKey(key, &parsed);
  const bool removable = type == kv::RecordType::kDel && !known;
  if (!MayWriteIn(txn, key) || (!removable && (!known || !MayWrite(parsed.kind))))
    return {Code::kInvalid, "the repair lock does not allow writing this record"};
  if (type == kv::RecordType::kDel) {
    txn.Del(key);
  } else if (!meta::IsWellFormed(parsed, value)) {
    return {Code::kInvalid, "malformed record in WriteRecords"};
  } else if (parsed.kind == meta::KeyKind::kChunk) {
    ASSIGN_OR_RETURN(const meta::ChunkRecord record, meta::DecodeChunk(parsed.inode, parsed.sequence, value));
    RETURN_IF_ERROR(meta::CheckNoPlaintext(txn.fs(), record));
    txn.Set(key, std::string(value));
  } else if (parsed.kind == meta::KeyKind::kOrphan) {
    // A restore repeats this write after an interruption, during which the leader may have purged the inode.
    ASSIGN_OR_RETURN(const auto inode, txn.view().FindValue(meta::InodeKey(parsed.fs, parsed.inode)));
    if (inode) txn.PutOrphan(parsed.inode);
  } else if (parsed.kind == meta::KeyKind::kFree) {
    ASSIGN_OR_RETURN(const meta::ObjectRef object, meta::DecodeFreeObject(parsed.object_id, value));
    txn.PutFreed(object);
  } else {
    txn.Set(key, std::string(value));
  }
  return {};
}

Status WriteAll(meta::Txn& txn, std::string_view records) {
  ASSIGN_OR_RETURN(const uint32_t count, kv::WriteBatch::Verify(records));
  if (count > kMaxBatchRecords) return TooManyItems("records", kMaxBatchRecords);
  Status failure;
  kv::WriteBatch::ForEachTrusted(records,
                                 [&](kv::RecordType type, std::string_view key, std::string_view value) {
                                   if (failure.ok()) failure = WriteOne(txn, type, key, value);
                                 });
  return failure;
}

// Reloads the repair locks from the replicated state when the mutation completes, then sends the response.
ReplyCallback ThenRefresh(const MetaTarget& target, ReplyCallback reply, uint64_t taken_by = 0) {
  return [target, taken_by, reply = std::move(reply)](std::string bytes) {
    target.copyset->repair_locks().Refresh(taken_by);
    reply(std::move(bytes));
  };
}

void LockForRepair(const MetaTarget& target, std::shared_ptr<proto::LockForRepairRequest> request,
                   ReplyCallback reply) {
  const uint64_t session = request->header().session_id();
  if (Status s = target.copyset->repair_locks().Acquire(target.fs, session); !s.ok())
    return reply(FailureOf(target, s));
  auto take = [session](const MetaTarget&, meta::Txn& txn, const proto::LockForRepairRequest&,
                        proto::LockForRepairResponse*) {
    return meta::SetRepairLock(txn, session, txn.fs().fs);
  };
  RunMutation<proto::LockForRepairResponse>(take, target, request,
                                            ThenRefresh(target, std::move(reply), session), kControlRequest);
}

void WriteRecords(const MetaTarget& target, std::shared_ptr<proto::WriteRecordsRequest> request,
                  ReplyCallback reply) {
  auto write = [copyset = target.copyset](const MetaTarget&, meta::Txn& txn,
                                          const proto::WriteRecordsRequest& in,
                                          proto::WriteRecordsResponse*) -> Status {
    const uint64_t session = in.header().session_id();
    const FsId fs = txn.fs().fs;
    if (!copyset->repair_locks().IsHolder(fs, session))
      return {Code::kStale, "the session does not hold the repair lock"};
    RETURN_IF_ERROR(WriteAll(txn, in.records()));
    return in.unlock() ? meta::SetRepairLock(txn, session, FsId()) : Status();
  };
  RunMutation<proto::WriteRecordsResponse>(write, target, request, ThenRefresh(target, std::move(reply)),
                                           kControlRequest);
}

}  // namespace

std::vector<MetaMethod> RepairMethods() {
  return {
      CustomMethod(MetaCall::kLockForRepair, &LockForRepair, /*mutates=*/true),
      CustomMethod(MetaCall::kWriteRecords, &WriteRecords, /*mutates=*/true),
  };
}

}  // namespace curvefs::metaserver::calls
