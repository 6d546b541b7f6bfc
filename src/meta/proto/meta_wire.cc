#include "meta/proto/meta_wire.h"

#include <algorithm>

#include "common/base/bytes.h"

namespace curvefs {

proto::MetaStatusCode ToWire(Code code) {
  return static_cast<proto::MetaStatusCode>(code);
}

Code FromWire(proto::MetaStatusCode code) {
  return proto::MetaStatusCode_IsValid(code) ? static_cast<Code>(code) : Code::kIo;
}

Status StatusOf(const proto::ResponseHeader& header) {
  return {FromWire(header.status()), header.message()};
}

std::string EncodeFailure(const Status& status, uint64_t leader, const std::string& leader_address) {
  // Any response type will do, because the header is field 1 of all of them.
  proto::CloseSessionResponse response;
  proto::ResponseHeader& header = *response.mutable_header();
  header.set_status(ToWire(status.code()));
  header.set_message(status.message());
  if (status.code() == Code::kNotLeader) {
    header.mutable_leader()->set_replica_id(leader);
    header.mutable_leader()->set_address(leader_address);
  }
  return response.SerializeAsString();
}

std::string EncodeLocked(const Status& status, const meta::LockedBy& by) {
  proto::CloseSessionResponse response;
  proto::ResponseHeader& header = *response.mutable_header();
  header.set_status(ToWire(status.code()));
  header.set_message(status.message());
  header.mutable_locked_by()->set_transaction(ToWire(by.txn));
  header.mutable_locked_by()->set_coordinator(by.coordinator.value);
  header.mutable_locked_by()->set_partition(by.partition.value);
  header.mutable_locked_by()->set_age_ns(static_cast<uint64_t>(std::max<int64_t>(by.age.count(), 0)));
  return response.SerializeAsString();
}

std::string ToWire(const meta::TransactionId& id) {
  std::string bytes;
  PutBe(&bytes, id.high, 8);
  PutBe(&bytes, id.low, 8);
  return bytes;
}

Result<meta::TransactionId> TransactionIdOf(std::string_view bytes) {
  if (bytes.size() != 16) return Fail(Code::kInvalid, "invalid transaction id: it must have 16 bytes");
  return meta::TransactionId{GetBe(bytes.data(), 8), GetBe(bytes.data() + 8, 8)};
}

meta::LockedBy FromWire(const proto::LockedBy& by) {
  return {.txn = TransactionIdOf(by.transaction()).value_or(meta::TransactionId()),
          .coordinator = PartitionId(by.coordinator()),
          .partition = PartitionId(by.partition()),
          .age = Duration(static_cast<int64_t>(std::min<uint64_t>(by.age_ns(), INT64_MAX)))};
}

void ToWire(const meta::TransactionPart& part, proto::TransactionPart* out) {
  for (const meta::Expectation& e : part.expected) {
    auto* expected = out->add_expected();
    expected->set_key(e.key);
    expected->set_present(e.value.has_value());
    if (e.value) expected->set_value(*e.value);
  }
  for (const std::string& prefix : part.empty) out->add_empty(prefix);
  for (const std::string& key : part.locked) out->add_locked(key);
  out->set_writes(std::string(part.writes.encoded()));
}

Result<meta::TransactionPart> FromWire(const proto::TransactionPart& in) {
  meta::TransactionPart part;
  for (const auto& e : in.expected())
    part.expected.push_back({e.key(), e.present() ? std::optional(e.value()) : std::nullopt});
  part.empty.assign(in.empty().begin(), in.empty().end());
  part.locked.assign(in.locked().begin(), in.locked().end());
  if (auto verified = kv::WriteBatch::Verify(in.writes()); !verified)
    return Fail(Code::kInvalid, "malformed write batch in a transaction: " + verified.error().message());
  kv::WriteBatch::ForEachTrusted(in.writes(),
                                 [&](kv::RecordType type, std::string_view key, std::string_view value) {
                                   part.writes.Add(type, key, value);
                                 });
  return part;
}

void ToWire(FsId fs, const meta::Inode& inode, proto::Inode* out) {
  out->set_inode_id(inode.id.value);
  out->set_fs_id(fs.value);
  out->set_mode(inode.mode);
  out->set_uid(inode.uid);
  out->set_gid(inode.gid);
  out->set_nlink(inode.nlink);
  out->set_length(inode.length);
  out->set_atime_ns(inode.atime.ns);
  out->set_mtime_ns(inode.mtime.ns);
  out->set_ctime_ns(inode.ctime.ns);
  out->set_btime_ns(inode.btime.ns);
  out->set_rdev(inode.rdev);
  out->set_parent(inode.parent.value);
  out->set_former_parent(inode.former_parent.value);
  out->set_tombstones(inode.tombstones);
  out->set_generation(inode.generation);
  out->set_restored_since_ns(inode.restored_since.ns);
  out->set_import_name(inode.import_name);
  out->set_import_version(inode.import_version);
  out->set_snapshots_digest(inode.snapshots_digest);
  out->set_snapshot_bytes(inode.snapshot_bytes);
  out->set_symlink(inode.symlink);
  out->set_version(inode.version);
  out->set_flags(inode.flags);
  out->set_bytes(inode.bytes);
}

meta::Inode FromWire(const proto::Inode& in) {
  meta::Inode inode;
  inode.id = InodeId(in.inode_id());
  inode.mode = in.mode();
  inode.uid = in.uid();
  inode.gid = in.gid();
  inode.nlink = in.nlink();
  inode.length = in.length();
  inode.atime = {in.atime_ns()};
  inode.mtime = {in.mtime_ns()};
  inode.ctime = {in.ctime_ns()};
  inode.btime = {in.btime_ns()};
  inode.rdev = in.rdev();
  inode.parent = InodeId(in.parent());
  inode.former_parent = InodeId(in.former_parent());
  inode.tombstones = in.tombstones();
  inode.generation = in.generation();
  inode.restored_since = {in.restored_since_ns()};
  inode.import_name = in.import_name();
  inode.import_version = in.import_version();
  inode.snapshots_digest = in.snapshots_digest();
  inode.snapshot_bytes = in.snapshot_bytes();
  inode.symlink = in.symlink();
  inode.version = in.version();
  inode.flags = in.flags();
  inode.bytes = in.bytes();
  return inode;
}

void ToWire(std::span<const VolumeExtent> extents,
            google::protobuf::RepeatedPtrField<proto::VolumeExtent>* out) {
  for (const VolumeExtent& extent : extents) {
    proto::VolumeExtent* encoded = out->Add();
    encoded->set_offset(extent.offset);
    encoded->set_length(extent.length);
  }
}

VolumeExtents FromWire(const google::protobuf::RepeatedPtrField<proto::VolumeExtent>& in) {
  VolumeExtents extents;
  extents.reserve(static_cast<size_t>(in.size()));
  for (const proto::VolumeExtent& extent : in) extents.push_back({extent.offset(), extent.length()});
  return extents;
}

void ToWire(InodeId file, const meta::ChunkRecord& record, proto::S3ChunkInfo* out) {
  out->set_sequence(record.sequence);
  out->set_offset(record.offset);
  if (record.is_foreign()) {
    out->set_foreign(record.foreign);
    out->set_foreign_len(record.len);
  } else {
    out->set_len(record.len);
  }
  out->set_chunk_id(record.object_id.value);
  out->set_block(record.block);
  out->set_compaction(record.compaction);
  if (record.object_inode != file) out->set_object_inode(record.object_inode.value);
  out->set_object_offset(record.object_offset);
  out->set_size(record.object_size);
  out->set_digest(record.digest);
  out->set_inline_data(record.inline_data);
  out->set_inline_crc(record.inline_crc);
  if (record.location.empty()) return;
  proto::VolumeLocation* location = out->mutable_location();
  location->set_owner(record.location.owner);
  location->set_data_bytes(record.location.data_bytes);
  ToWire(record.location.extents, location->mutable_extents());
}

meta::Squash FromWire(const proto::Squash& in) {
  return {.mode = in.all() ? meta::Squash::Mode::kAll : meta::Squash::Mode::kRoot,
          .uid = in.uid(),
          .gid = in.gid()};
}

void ToWire(const meta::SetAttrOp& request, proto::UpdateInodeRequest* out) {
  out->set_inode_id(request.inode.value);
  if (request.mode) out->set_mode(*request.mode);
  if (request.uid) out->set_uid(*request.uid);
  if (request.gid) out->set_gid(*request.gid);
  if (request.size) out->set_length(*request.size);
  if (request.atime) out->set_atime_ns(request.atime->ns);
  if (request.mtime) out->set_mtime_ns(request.mtime->ns);
  if (request.ctime) out->set_ctime_ns(request.ctime->ns);
  out->set_kill_suid_gid(request.kill_suid_gid);
  out->set_caller_not_in_group(!request.caller_in_group);
  out->set_touch_atime(request.touch_atime);
  if (request.protection) out->set_protection(*request.protection);
}

meta::SetAttrOp FromWire(const proto::UpdateInodeRequest& in) {
  meta::SetAttrOp request{.inode = InodeId(in.inode_id()),
                          .kill_suid_gid = in.kill_suid_gid(),
                          .caller_in_group = !in.caller_not_in_group(),
                          .touch_atime = in.touch_atime()};
  if (in.has_mode()) request.mode = in.mode();
  if (in.has_uid()) request.uid = in.uid();
  if (in.has_gid()) request.gid = in.gid();
  if (in.has_length()) request.size = in.length();
  if (in.has_atime_ns()) request.atime = Timestamp{in.atime_ns()};
  if (in.has_mtime_ns()) request.mtime = Timestamp{in.mtime_ns()};
  if (in.has_ctime_ns()) request.ctime = Timestamp{in.ctime_ns()};
  if (in.has_protection()) request.protection = in.protection();
  return request;
}

Result<meta::ChunkRecord> FromWire(InodeId file, const proto::S3ChunkInfo& in) {
  meta::ChunkRecord record;
  record.sequence = in.sequence();
  record.offset = in.offset();
  record.foreign = in.foreign();
  record.len = record.is_foreign() ? in.foreign_len() : in.len();
  record.object_id = ObjectId(in.chunk_id());
  record.block = in.block();
  record.compaction = in.compaction();
  // Like meta::DecodeChunk, set object_inode only for a record that refers to an object.
  if (record.object_id) record.object_inode = in.object_inode() != 0 ? InodeId(in.object_inode()) : file;
  record.object_offset = in.object_offset();
  record.object_size = in.size();
  record.digest = in.digest();
  record.inline_data = in.inline_data();
  record.inline_crc = in.inline_crc();
  if (record.object_id && in.has_location())
    record.location = {in.location().owner(), in.location().data_bytes(), FromWire(in.location().extents())};
  if (!record.IsValid())
    return Fail(Code::kInvalid, "invalid chunk record: its range is empty or does not match its data");
  return record;
}

Result<std::vector<meta::ChunkRecord>> FromWire(
    InodeId file, const google::protobuf::RepeatedPtrField<proto::S3ChunkInfo>& in) {
  std::vector<meta::ChunkRecord> records;
  records.reserve(static_cast<size_t>(in.size()));
  for (const proto::S3ChunkInfo& info : in) {
    ASSIGN_OR_RETURN(records.emplace_back(), FromWire(file, info));
  }
  return records;
}

}  // namespace curvefs
