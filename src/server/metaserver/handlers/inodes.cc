// Handlers for inodes and chunk records. metaserver.proto documents each method.

#include <algorithm>

#include "common/base/crc32c.h"
#include "common/base/format.h"
#include "meta/copyset/snapshot_calls.h"
#include "meta/copyset/space.h"
#include "meta/model/lock_guard.h"
#include "meta/model/ops/attributes.h"
#include "meta/model/ops/create.h"
#include "meta/model/ops/file_data.h"
#include "meta/model/ops/loans.h"
#include "meta/proto/meta_wire.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

// Limits per request.
constexpr int kMaxGetInodes = 1'000;
constexpr uint32_t kMaxObjectIdsPerRequest = 1'000'000;
constexpr int kMaxTouched = 2'000;
constexpr int kMaxFiles = 10'000;   // In AppendChunks and ReplaceChunks.
constexpr int kMaxChunks = 10'000;  // Per file.

Result<std::vector<meta::ChunkRecord>> DecodeChunkRecords(
    InodeId file, const google::protobuf::RepeatedPtrField<proto::S3ChunkInfo>& in, bool existing = false) {
  if (in.size() > kMaxChunks) return Fail(TooManyItems("chunk records", kMaxChunks));
  ASSIGN_OR_RETURN(auto records, FromWire(file, in));
  for (meta::ChunkRecord& record : records) {
    // The reference count is stored in the partition that the object's name refers to. Confinement replaces
    // the id of an unreachable file with 0.
    if (meta::IsLoan(record.object_id)) return Fail(Code::kInvalid, "the object id is out of range");
    if (file && !existing && record.in_object() && PartitionOf(record.object_inode) != PartitionOf(file)) {
      return Fail(Code::kInvalid,
                  fmt::format("object id {} is named after an inode outside the partition of inode {}",
                              record.object_id, file));
    }
    if (!record.is_inline()) continue;
    const uint32_t crc = Crc32c(record.inline_data);
    if (record.inline_crc != 0 && record.inline_crc != crc)
      return Fail(Code::kInvalid, fmt::format("inline data for inode {} does not match its checksum", file));
    record.inline_crc = crc;
  }
  return records;
}

}  // namespace

Status GetInodes(const MetaTarget&, const Reader& reader, const proto::GetInodesRequest& in,
                 proto::GetInodesResponse* out) {
  if (in.inode_id_size() > kMaxGetInodes) return TooManyItems("inodes", kMaxGetInodes);
  for (const uint64_t id : in.inode_id()) {
    proto::Inode* encoded = out->add_inode();
    auto inode = reader.GetInode(InodeId(id));
    if (inode) ToWire(reader.fs().fs, *inode, encoded);
    if (!inode && inode.error().code() != Code::kNotFound && inode.error().code() != Code::kWrongPartition)
      return inode.error();
  }
  return {};
}

Status EvaluateCreateInode(const MetaTarget&, Txn& txn, const proto::CreateInodeRequest& in,
                           proto::CreateInodeResponse* out) {
  if (in.reserve()) {
    ASSIGN_OR_RETURN(const meta::Inode inode,
                     meta::ReserveInode(txn, PartitionId(in.header().partition_id()), in.mode()));
    ToWire(txn.fs().fs, inode, out->mutable_inode());
    return {};
  }
  const InodeId parent(in.parent_inode_id());
  const meta::CreateOp request{.parent = parent,
                               .mode = in.mode(),
                               .uid = in.uid(),
                               .gid = in.gid(),
                               .umask = in.umask(),
                               .rdev = in.rdev(),
                               .symlink = in.symlink()};
  const PartitionId partition = parent ? PartitionOf(parent) : PartitionId(in.header().partition_id());
  const bool inherits = S_ISREG(in.mode()) && parent;
  ASSIGN_OR_RETURN(const meta::Inode inode, inherits ? meta::CreateUnnamed(txn, request)
                                                     : meta::CreateDetached(txn, partition, request));
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  return {};
}

void CreateInode(const MetaTarget& target, std::shared_ptr<proto::CreateInodeRequest> request,
                 ReplyCallback reply) {
  // The new inode is an orphan. Unless it is open, delay its purge so that the client has time to link it.
  auto delay_purge = [target, reply = std::move(reply)](std::string encoded) {
    proto::CreateInodeResponse created;
    if (created.ParseFromString(encoded) && created.has_inode()) {
      const OpenFile file{FsId(created.inode().fs_id()), InodeId(created.inode().inode_id())};
      if (!target.copyset->session_table().IsOpen(file)) target.copyset->orphans().WaitForLink(file);
    }
    reply(std::move(encoded));
  };
  RunMutation<proto::CreateInodeResponse>(&EvaluateCreateInode, target, request, std::move(delay_purge));
}

Status TouchInodes(const MetaTarget&, Txn& txn, const proto::TouchInodesRequest& in,
                   proto::TouchInodesResponse*) {
  if (in.touched_size() > kMaxTouched) return TooManyItems("inodes", kMaxTouched);
  for (const auto& touched : in.touched())
    RETURN_IF_ERROR(meta::RaiseAccessTime(txn, InodeId(touched.inode_id()), Timestamp{touched.atime_ns()}));
  return {};
}

Status ListChunks(const MetaTarget&, const Reader& reader, const proto::ListChunksRequest& in,
                  proto::ListChunksResponse* out) {
  constexpr uint64_t kMaxReplyBytes = 6 << 20;  // Fits easily into a frame and does not stall the event loop.
  const InodeId file(in.inode_id());
  const auto inode = reader.GetInode(file);
  if (inode) ToWire(reader.fs().fs, *inode, out->mutable_inode());
  if (!inode && inode.error().code() != Code::kNotFound) return inode.error();
  ASSIGN_OR_RETURN(const auto records,
                   meta::RecordsInRange(reader, file, in.offset(), in.len(), kMaxReplyBytes));
  for (const meta::ChunkRecord& record : records) ToWire(file, record, out->add_chunk());
  return {};
}

Status AppendChunks(const MetaTarget&, Txn& txn, const proto::AppendChunksRequest& in,
                    proto::AppendChunksResponse* out) {
  if (in.file_size() > kMaxFiles) return TooManyItems("files", kMaxFiles);
  std::vector<meta::AppendRequest> requests;
  for (const auto& file : in.file()) {
    const InodeId inode(file.inode_id());
    ASSIGN_OR_RETURN(auto records, DecodeChunkRecords(inode, file.chunk()));
    requests.push_back({.inode = inode, .records = std::move(records), .acknowledged = in.acknowledged()});
    meta::AppendRequest& request = requests.back();
    if (file.has_written_ns()) request.written = Timestamp{file.written_ns()};
    if (file.has_base_fingerprint()) request.base_fingerprint = file.base_fingerprint();
    if (file.has_length()) request.length = file.length();
    if (file.has_attributes()) request.attributes = FromWire(file.attributes());
    if (file.has_version()) request.version = file.version();
  }
  ASSIGN_OR_RETURN(const auto replies, meta::AppendChunks(txn, requests));
  for (const auto& reply : replies) {
    auto* file = out->add_file();
    if (!reply) {
      const bool hidden = in.file(out->file_size() - 1).inode_id() == 0;  // See Confine().
      file->set_status(ToWire(hidden ? Code::kAccessDenied : reply.error().code()));
      continue;
    }
    ToWire(txn.fs().fs, reply->inode, file->mutable_inode());
    for (const meta::ChunkState& state : reply->chunks) {
      auto* chunk = file->add_chunk();
      chunk->set_chunk_index(state.chunk_index);
      chunk->set_records(state.records);
      chunk->set_live_bytes(state.live_bytes);
      chunk->set_inline_bytes(state.inline_bytes);
      chunk->set_overwritten(state.overwritten);
    }
  }
  return {};
}

Status ReplaceChunks(const MetaTarget&, Txn& txn, const proto::ReplaceChunksRequest& in,
                     proto::ReplaceChunksResponse* out) {
  if (in.file_size() > kMaxFiles) return TooManyItems("files", kMaxFiles);
  std::vector<meta::ReplaceRequest> requests;
  for (const auto& file : in.file()) {
    const InodeId inode(file.inode_id());
    ASSIGN_OR_RETURN(auto before, DecodeChunkRecords(inode, file.before(), /*existing=*/true));
    ASSIGN_OR_RETURN(auto after, DecodeChunkRecords(inode, file.after()));
    requests.push_back({.inode = inode, .before = std::move(before), .after = std::move(after)});
  }
  ASSIGN_OR_RETURN(const auto statuses, meta::ReplaceChunks(txn, requests));
  for (const Status& status : statuses) out->add_status(ToWire(status.code()));
  return {};
}

Status LendRange(const MetaTarget& target, Txn& txn, const proto::LendRangeRequest& in,
                 proto::LendRangeResponse* out) {
  const InodeId file(in.has_proof() ? in.proof().inode_id() : in.inode_id());
  if (in.has_proof())
    RETURN_IF_ERROR(CheckProof(txn, SnapshotId(in.snapshot_id()), InodeId(in.top_inode_id()), in.proof()));
  CloneSource source(txn, target.copyset->state_machine().view());
  RETURN_IF_ERROR(source.UseSnapshot(PartitionOf(file), SnapshotId(in.snapshot_id())));
  std::vector<ObjectId> ids;
  for (const uint64_t id : in.loan_id()) ids.emplace_back(id);
  ASSIGN_OR_RETURN(const meta::SharedRange range,
                   meta::LendRange(txn, source.reader(), file, in.offset(), in.len(), ids));
  out->mutable_range()->set_len(range.len);
  for (const meta::ChunkRecord& record : range.records)
    out->mutable_range()->add_record(meta::EncodeChunk(InodeId(), record));
  return {};
}

Status BorrowRange(const MetaTarget&, Txn& txn, const proto::BorrowRangeRequest& in,
                   proto::BorrowRangeResponse* out) {
  if (in.range().record_size() > static_cast<int>(meta::kMaxLoansPerCall))
    return TooManyItems("chunk records", meta::kMaxLoansPerCall);
  meta::SharedRange range{.len = in.range().len()};
  for (const std::string& encoded : in.range().record()) {
    auto record = meta::DecodeChunk(InodeId(), 0, encoded);
    if (!record) return {Code::kInvalid, record.error().message()};
    range.records.push_back(*std::move(record));
  }
  ASSIGN_OR_RETURN(const meta::Inode inode,
                   meta::BorrowRange(txn, range, InodeId(in.inode_id()), in.offset(), in.kill_suid_gid()));
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  return {};
}

Status ReturnLoans(const MetaTarget&, Txn& txn, const proto::ReturnLoansRequest& in,
                   proto::ReturnLoansResponse*) {
  if (in.loan_id_size() > static_cast<int>(kMaxListedFreed)) return TooManyItems("loans", kMaxListedFreed);
  for (const uint64_t id : in.loan_id())
    RETURN_IF_ERROR(meta::ReturnLoan(txn, PartitionId(in.header().partition_id()), ObjectId(id)));
  return {};
}

Status AllocateObjectIds(const MetaTarget& target, Txn& txn, const proto::AllocateObjectIdsRequest& in,
                         proto::AllocateObjectIdsResponse* out) {
  if (in.count() == 0 || in.count() > kMaxObjectIdsPerRequest)
    return {Code::kInvalid, fmt::format("cannot allocate {} object ids: count must be 1 to {}", in.count(),
                                        kMaxObjectIdsPerRequest)};
  RETURN_IF_ERROR(
      meta::CheckPartitionPresent(txn.view(), txn.fs().fs, PartitionId(in.header().partition_id())));
  ASSIGN_OR_RETURN(std::optional<ObjectId> allocated,
                   target.copyset->exchange().AllocateObjectIds(txn.fs().fs, in.count()));
  if (!allocated) {
    // The counter of partition 0 is the only one, which makes the ids unique in the file system.
    ASSIGN_OR_RETURN(allocated, txn.AllocateObjectIds(PartitionId(0), in.count()));
  }
  const ObjectId first = *allocated;
  out->set_chunk_id(first.value);
  if (!target.subdir) return {};  // The caller can reach every object of the file system.
  return meta::GrantObjectIds(txn, target.principal, first, in.count(), target.copyset->now());
}

Status GetUsage(const MetaTarget& target, const Reader& reader, const proto::GetUsageRequest& in,
                proto::GetUsageResponse* out) {
  RETURN_IF_ERROR(CheckClientKnowsImports(target.copyset->state_machine().view(), target.fs, in.header()));
  ASSIGN_OR_RETURN(const meta::PartitionRecord counters,
                   reader.GetPartition(PartitionId(in.header().partition_id())));
  out->set_inodes(counters.inodes);
  out->set_bytes(counters.bytes);
  std::string value;
  if (Status s = reader.view().Get(meta::SuperBlockKey(reader.fs().fs), &value); !s.ok())
    return s.code() == Code::kNotFound ? Status() : s;
  ASSIGN_OR_RETURN(const meta::SuperBlock super, meta::DecodeSuperBlock(value));
  out->set_block_size(super.block_size);
  out->set_chunk_size(super.chunk_size);
  out->set_original_fs_id(super.original_fs.value);
  return {};
}

std::vector<MetaMethod> InodeMethods() {
  return {
      Method(MetaCall::kGetInodes, &GetInodes, {.on_delegation = OnDelegation::kHide}),
      CustomMethod(MetaCall::kCreateInode, &CreateInode, /*mutates=*/true),
      Method(MetaCall::kTouchInodes, &TouchInodes, kAccessTimeRequest),
      Method(MetaCall::kListChunks, &ListChunks),
      Method(MetaCall::kAppendChunks, &AppendChunks),
      Method(MetaCall::kReplaceChunks, &ReplaceChunks),
      Method(MetaCall::kLendRange, &LendRange),
      Method(MetaCall::kBorrowRange, &BorrowRange),
      Method(MetaCall::kReturnLoans, &ReturnLoans),
      Method(MetaCall::kAllocateObjectIds, &AllocateObjectIds),
      Method(MetaCall::kGetUsage, &GetUsage),
  };
}

}  // namespace curvefs::metaserver::calls
