#include "metaserver/handlers/inodes.h"

#include <algorithm>

#include "base/crc32c.h"
#include "meta/ops/attributes.h"
#include "meta/ops/content.h"
#include "meta/ops/create.h"
#include "metaserver/handlers/handler_call.h"
#include "proto/meta_wire.h"

namespace curvefs::metaserver::calls {
namespace {

constexpr uint32_t kMaxCloneRecords = 4096;
constexpr int kMaxInodes = 1'000;  // of one GetInodes
constexpr uint32_t kMaxNewChunks = 1'000'000;
constexpr int kMaxTouched = 2'000;  // of one TouchInodes
constexpr int kMaxFiles = 10'000;   // of one AppendChunks or ReplaceChunks
constexpr int kMaxChunks = 10'000;  // of one file in it

uint32_t AtMost(uint32_t asked, uint32_t limit) {
  return asked == 0 ? limit : std::min(asked, limit);
}

Result<std::vector<meta::ChunkRecord>> Chunks(
    InodeId file, const google::protobuf::RepeatedPtrField<proto::S3ChunkInfo>& in) {
  if (in.size() > kMaxChunks) return Fail(Code::kTooBig, "too many chunk records in one request");
  ASSIGN_OR_RETURN(auto records, FromWire(file, in));
  for (meta::ChunkRecord& record : records) {
    // The reference count is stored in the partition that the object's name refers to. Confinement replaces
    // the id of an unreachable file with 0.
    if (file && record.in_object() && PartitionOf(record.object_inode) != PartitionOf(file)) {
      return Fail(Code::kInvalid, "object id " + std::to_string(record.chunk_id.value) +
                                      " is named after an inode outside the partition of inode " +
                                      std::to_string(file.value));
    }
    if (!record.is_inline()) continue;
    const uint32_t crc = Crc32c(record.inline_data);
    if (record.inline_crc != 0 && record.inline_crc != crc)
      return Fail(Code::kInvalid, "inline data that are not those of their checksum");
    record.inline_crc = crc;
  }
  return records;
}

}  // namespace

Status GetInode(const Reader& reader, const proto::GetInodeRequest& in, proto::GetInodeResponse* out) {
  ASSIGN_OR_RETURN(const meta::Inode inode, reader.GetInode(InodeId(in.inode_id())));
  ToWire(reader.fs().fs, inode, out->mutable_inode());
  return {};
}

Status GetInodes(const Reader& reader, const proto::GetInodesRequest& in, proto::GetInodesResponse* out) {
  if (in.inode_id_size() > kMaxInodes) return {Code::kTooBig, "too many inodes in one request"};
  for (const uint64_t id : in.inode_id()) {
    proto::Inode* answer = out->add_inode();
    auto inode = reader.GetInode(InodeId(id));
    if (inode) ToWire(reader.fs().fs, *inode, answer);
    if (!inode && inode.error().code() != Code::kNotFound && inode.error().code() != Code::kWrongPartition)
      return inode.error();
  }
  return {};
}

namespace {

Status CreateInode(Txn& txn, const proto::CreateInodeRequest& in, proto::CreateInodeResponse* out) {
  if (in.reserve()) {
    ASSIGN_OR_RETURN(const meta::Inode inode,
                     meta::ReserveInode(txn, PartitionId(in.header().partition_id()), in.mode()));
    ToWire(txn.fs().fs, inode, out->mutable_inode());
    return {};
  }
  const InodeId parent(in.parent_inode_id());
  const meta::CreateRequest request{.parent = parent,
                                    .mode = in.mode(),
                                    .uid = in.uid(),
                                    .gid = in.gid(),
                                    .umask = in.umask(),
                                    .rdev = in.rdev(),
                                    .symlink = in.symlink()};
  const PartitionId partition = parent ? PartitionOf(parent) : PartitionId(in.header().partition_id());
  const bool inherits = S_ISREG(in.mode()) && parent;
  ASSIGN_OR_RETURN(const meta::Inode inode,
                   inherits ? meta::CreateUnnamed(txn, request) : meta::CreateLoose(txn, partition, request));
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  return {};
}

}  // namespace

void MakeInode(const MetaTarget& target, std::string_view bytes, Answer answer) {
  auto keep = [target, answer = std::move(answer)](std::string encoded) {
    proto::CreateInodeResponse made;
    if (made.ParseFromString(encoded) && made.has_inode()) {
      const OpenFile file{FsId(made.inode().fs_id()), InodeId(made.inode().inode_id())};
      if (!target.copyset->IsOpen(file)) target.copyset->AwaitName(file);
    }
    answer(std::move(encoded));
  };
  RunChange<proto::CreateInodeRequest, proto::CreateInodeResponse>(&CreateInode, target, bytes,
                                                                   std::move(keep));
}

Status UpdateInode(Txn& txn, const proto::UpdateInodeRequest& in, proto::UpdateInodeResponse* out) {
  ASSIGN_OR_RETURN(const meta::Inode inode, meta::SetAttributes(txn, FromWire(in)));
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  return {};
}

Status TouchInodes(Txn& txn, const proto::TouchInodesRequest& in, proto::TouchInodesResponse*) {
  if (in.touched_size() > kMaxTouched) return {Code::kTooBig, "too many inodes in one request"};
  for (const auto& touched : in.touched())
    RETURN_IF_ERROR(meta::Touch(txn, InodeId(touched.inode_id()), Timestamp{touched.atime_ns()}));
  return {};
}

Status SetXattr(Txn& txn, const proto::SetXattrRequest& in, proto::SetXattrResponse* out) {
  ASSIGN_OR_RETURN(const meta::Inode inode, meta::SetXattr(txn, {.inode = InodeId(in.inode_id()),
                                                                 .name = in.name(),
                                                                 .value = in.value(),
                                                                 .create = in.create(),
                                                                 .replace = in.replace(),
                                                                 .kill_sgid = in.kill_sgid()}));
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  return {};
}

Status RemoveXattr(Txn& txn, const proto::RemoveXattrRequest& in, proto::RemoveXattrResponse* out) {
  ASSIGN_OR_RETURN(const meta::Inode inode, meta::RemoveXattr(txn, InodeId(in.inode_id()), in.name()));
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  return {};
}

Status GetXattr(const Reader& reader, const proto::GetXattrRequest& in, proto::GetXattrResponse* out) {
  ASSIGN_OR_RETURN(*out->mutable_value(), meta::GetXattr(reader, InodeId(in.inode_id()), in.name()));
  return {};
}

Status ListXattr(const Reader& reader, const proto::ListXattrRequest& in, proto::ListXattrResponse* out) {
  ASSIGN_OR_RETURN(*out->mutable_names(), meta::ListXattrs(reader, InodeId(in.inode_id())));
  return {};
}

Status ListChunks(const Reader& reader, const proto::ListChunksRequest& in, proto::ListChunksResponse* out) {
  constexpr uint64_t kMostBytes = 6 << 20;  // well within a frame, and a turn of the loop
  const InodeId file(in.inode_id());
  ASSIGN_OR_RETURN(const auto records, meta::RecordsInRange(reader, file, in.offset(), in.len(), kMostBytes));
  for (const meta::ChunkRecord& record : records) ToWire(file, record, out->add_chunk());
  return {};
}

Status AppendChunks(Txn& txn, const proto::AppendChunksRequest& in, proto::AppendChunksResponse* out) {
  if (in.file_size() > kMaxFiles) return {Code::kTooBig, "too many files in one request"};
  std::vector<meta::AppendRequest> requests;
  for (const auto& file : in.file()) {
    const InodeId inode(file.inode_id());
    ASSIGN_OR_RETURN(auto records, Chunks(inode, file.chunk()));
    std::optional<Timestamp> written;
    if (file.has_written_ns()) written = Timestamp{file.written_ns()};
    std::optional<uint64_t> made_of;
    if (file.has_made_of()) made_of = file.made_of();
    std::optional<uint64_t> length;
    if (file.has_length()) length = file.length();
    std::optional<meta::SetAttrRequest> attributes;
    if (file.has_attributes()) attributes = FromWire(file.attributes());
    requests.push_back({.inode = inode,
                        .records = std::move(records),
                        .written = written,
                        .made_of = made_of,
                        .length = length,
                        .version = file.has_version() ? std::optional(file.version()) : std::nullopt,
                        .attributes = attributes});
  }
  ASSIGN_OR_RETURN(const auto replies, meta::AppendChunks(txn, requests));
  for (const auto& reply : replies) {
    auto* file = out->add_file();
    if (!reply) {
      const bool hidden = in.file(out->file_size() - 1).inode_id() == 0;  // confinement.h
      file->set_status(ToWire(hidden ? Code::kAccessDenied : reply.error().code()));
      continue;
    }
    ToWire(txn.fs().fs, reply->inode, file->mutable_inode());
    file->set_has_attributes(reply->has_attributes);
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

Status ReplaceChunks(Txn& txn, const proto::ReplaceChunksRequest& in, proto::ReplaceChunksResponse* out) {
  if (in.file_size() > kMaxFiles) return {Code::kTooBig, "too many files in one request"};
  std::vector<meta::ReplaceRequest> requests;
  for (const auto& file : in.file()) {
    const InodeId inode(file.inode_id());
    ASSIGN_OR_RETURN(auto before, Chunks(inode, file.before()));
    ASSIGN_OR_RETURN(auto after, Chunks(inode, file.after()));
    requests.push_back({.inode = inode, .before = std::move(before), .after = std::move(after)});
  }
  ASSIGN_OR_RETURN(const auto statuses, meta::ReplaceChunks(txn, requests));
  for (const Status& status : statuses) out->add_status(ToWire(status.code()));
  return {};
}

Status ZeroRange(Txn& txn, const proto::ZeroRangeRequest& in, proto::ZeroRangeResponse* out) {
  ASSIGN_OR_RETURN(const meta::Inode inode,
                   meta::ZeroRange(txn, InodeId(in.inode_id()), in.offset(), in.len(), in.kill_suid_gid()));
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  return {};
}

Status Allocate(Txn& txn, const proto::AllocateRequest& in, proto::AllocateResponse* out) {
  ASSIGN_OR_RETURN(const meta::Inode inode,
                   meta::Allocate(txn, InodeId(in.inode_id()), in.end(), in.extend(), in.kill_suid_gid()));
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  return {};
}

Status CloneRange(Txn& txn, const proto::CloneRangeRequest& in, proto::CloneRangeResponse* out) {
  ASSIGN_OR_RETURN(const meta::CloneReply reply,
                   meta::CloneRange(txn, {.from = InodeId(in.from_inode_id()),
                                          .from_offset = in.from_offset(),
                                          .to = InodeId(in.to_inode_id()),
                                          .to_offset = in.to_offset(),
                                          .len = in.len(),
                                          .max_records = AtMost(in.max_records(), kMaxCloneRecords),
                                          .kill_suid_gid = in.kill_suid_gid()}));
  out->set_bytes(reply.bytes);
  ToWire(txn.fs().fs, reply.to, out->mutable_to());
  return {};
}

void NewChunks(const MetaTarget& target, std::string_view bytes, Answer answer) {
  auto allocate = [target](Txn& txn, const proto::NewChunksRequest& in,
                           proto::NewChunksResponse* out) -> Status {
    if (in.count() == 0 || in.count() > kMaxNewChunks)
      return {Code::kInvalid, "NewChunks hands out 1 to " + std::to_string(kMaxNewChunks) + " ids"};
    ASSIGN_OR_RETURN(const ObjectId first,
                     txn.NewChunks(PartitionId(in.header().partition_id()), in.count()));
    out->set_chunk_id(first.value);
    if (!target.subdir) return {};  // the caller can reach every object of the file system
    return meta::GrantObjectIds(txn, PrincipalOf(in.header()), first, in.count(), target.copyset->now());
  };
  RunChange<proto::NewChunksRequest, proto::NewChunksResponse>(allocate, target, bytes, std::move(answer));
}

Status GetUsage(const Reader& reader, const proto::GetUsageRequest& in, proto::GetUsageResponse* out) {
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
  return {};
}

}  // namespace curvefs::metaserver::calls
