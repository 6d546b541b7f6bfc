#include "meta/model/records.h"

#include "common/base/bytes.h"
#include "common/base/foreign_object.h"
#include "common/base/hash.h"
#include "common/base/limits.h"
#include "common/base/protowire.h"

namespace curvefs::meta {
namespace {

Status Malformed(const char* what) {
  return {Code::kCorrupt, std::string("malformed ") + what + " record"};
}
uint32_t U32(uint64_t v) {
  return static_cast<uint32_t>(v);
}

// LocationRecord in records.proto. An empty location is an empty string.
std::string EncodeLocation(const VolumeLocation& location) {
  std::string out;
  if (location.empty()) return out;
  ProtoWriter w(&out);
  w.Fixed64(1, location.owner);
  w.Varint(2, location.data_bytes);
  std::string blocks;
  for (const VolumeExtent& extent : location.extents) {
    PutVarint(&blocks, extent.offset / kVolumeBlockBytes);
    PutVarint(&blocks, extent.length / kVolumeBlockBytes);
  }
  w.Bytes(3, blocks);
  return out;
}

bool DecodeLocation(std::string_view value, VolumeLocation* location) {
  constexpr uint64_t kMaxBlocks = kMaxVolumeBytes / kVolumeBlockBytes;
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) location->owner = r.number();
    if (r.field() == 2) location->data_bytes = r.number();
    if (r.field() != 3) continue;
    for (const char *p = r.bytes().data(), *end = p + r.bytes().size(); p != end;) {
      uint64_t first, count;
      if (!GetVarint(&p, end, &first) || !GetVarint(&p, end, &count)) return false;
      if (first > kMaxBlocks || count > kMaxBlocks) return false;
      location->extents.push_back({first * kVolumeBlockBytes, count * kVolumeBlockBytes});
    }
  }
  return r.ok() && location->IsValid();
}

}  // namespace

constexpr auto kInodeFields = [](auto& io, auto& i) {
  io.Varint(1, i.mode);
  io.Varint(2, i.uid);
  io.Varint(3, i.gid);
  io.Varint(4, i.nlink);
  io.Varint(5, i.length);
  io.Fixed64(6, i.atime.ns);
  io.Fixed64(7, i.mtime.ns);
  io.Fixed64(8, i.ctime.ns);
  io.Varint(9, i.rdev);
  io.Varint(10, i.parent.value);
  io.Bytes(11, i.symlink);
  io.Varint(12, i.version);
  io.Varint(13, i.flags);
  io.Varint(15, i.bytes);
  io.Varint(16, i.former_parent.value);
  io.Fixed64(17, i.btime.ns);
  io.Varint(18, i.anchor.value);
  io.Varint(19, i.tombstones);
  io.Varint(20, i.generation);
  io.Varint(21, i.restored_since.ns);
  io.Fixed32(22, i.import_name);
  io.Fixed64(23, i.import_version);
  io.Fixed64(24, i.snapshots_digest);
  io.Varint(25, i.snapshot_bytes);
};

std::string EncodeInode(const Inode& i) {
  std::string out;
  out.reserve(96 + i.symlink.size());
  ProtoWriter w(&out);
  kInodeFields(w, i);
  return out;
}

Result<Inode> DecodeInode(InodeId id, std::string_view value) {
  Inode i;
  i.id = id;
  if (!DecodeFields(value, kInodeFields, i) || (i.mode & S_IFMT) == 0) return Fail(Malformed("inode"));
  return i;
}

constexpr auto kDentryFields = [](auto& io, auto& d) {
  io.Varint(1, d.inode.value);
  io.Varint(2, d.type);
};

std::string EncodeDentry(const Dentry& d) {
  return EncodeFields(kDentryFields, d);
}

Result<Dentry> DecodeDentry(std::string_view value) {
  Dentry d;
  if (!DecodeFields(value, kDentryFields, d) || !d.inode) return Fail(Malformed("dentry"));
  return d;
}

constexpr auto kChunkFields = [](auto& io, auto& c, auto&& object_inode, auto&& location, auto&& len,
                                 auto&& foreign_len) {
  io.Varint(1, c.offset);
  io.Varint(2, len);
  io.Varint(3, c.object_id.value);
  io.Varint(4, c.block);
  io.Varint(5, c.compaction);
  io.Varint(6, object_inode);
  io.Varint(7, c.object_offset);
  io.Varint(8, c.object_size);
  io.Fixed32(9, c.digest);
  io.Bytes(10, c.inline_data);
  io.Fixed32(11, c.inline_crc);
  io.Bytes(12, location);
  io.Fixed64(13, c.loan.value);
  io.Varint(14, c.lender.value);
  io.Bytes(15, c.foreign);
  io.Varint(16, foreign_len);
};

std::string EncodeChunk(InodeId inode, const ChunkRecord& c) {
  std::string out;
  out.reserve(64 + c.inline_data.size());
  ProtoWriter w(&out);
  kChunkFields(w, c, c.object_inode == inode ? 0 : c.object_inode.value, EncodeLocation(c.location),
               c.is_foreign() ? 0 : c.len, c.is_foreign() ? c.len : 0);
  return out;
}

Result<ChunkRecord> DecodeChunk(InodeId inode, uint64_t sequence, std::string_view value) {
  ChunkRecord c;
  c.sequence = sequence;
  std::string_view location;
  if (!DecodeFields(value, kChunkFields, c, c.object_inode.value, location, c.len, c.len) ||
      !DecodeLocation(location, &c.location) || !c.IsValid())
    return Fail(Malformed("chunk"));
  if (c.in_object() && !c.object_inode) c.object_inode = inode;
  return c;
}

bool ChunkRecord::IsValid() const {
  if (end() <= offset || !location.IsValid()) return false;
  if (!in_any_object()) return !is_inline() || inline_data.size() == len;
  if (is_foreign() && (in_object() || loan || !ForeignObject::Decode(foreign))) return false;
  return !is_inline() && object_size <= (is_foreign() ? kMaxFileSize : kBlockSize) &&
         object_offset <= object_size && len <= object_size - object_offset;
}

uint64_t FingerprintOf(const std::vector<ChunkRecord>& records) {
  uint64_t fingerprint = 0;
  for (const ChunkRecord& r : records) {
    std::string bytes;
    for (const uint64_t value : {fingerprint, r.sequence, r.offset, r.len, uint64_t{r.inline_crc}})
      PutBe(&bytes, value, 8);
    fingerprint = Xxh3(bytes);
  }
  return fingerprint;
}

Result<ChunkExtent> PeekChunk(uint64_t sequence, std::string_view value) {
  ChunkExtent e{.sequence = sequence};
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) e.offset = r.number();
    if (r.field() == 2 || r.field() == 16) e.len = r.number();
    if (r.field() == 3) e.in_object = r.number() != 0;
    if (r.field() == 10) e.is_inline = !r.bytes().empty();
    if (r.field() == 15) e.is_foreign = !r.bytes().empty();
  }
  if (!r.ok() || e.len == 0 || e.end() <= e.offset) return Fail(Malformed("chunk"));
  return e;
}

constexpr auto kPartitionFields = [](auto& io, auto& p) {
  io.Varint(1, p.next_inode);
  io.Varint(2, p.next_object_id);
  io.Varint(3, p.inodes);
  io.Varint(4, p.bytes);
  io.Varint(5, p.sweep_from);
  io.Varint(6, p.volume_bytes);
  io.Varint(7, p.fork_bytes);
};

std::string EncodePartition(const PartitionRecord& p) {
  return EncodeFields(kPartitionFields, p);
}

Result<PartitionRecord> DecodePartition(std::string_view value) {
  PartitionRecord p;
  if (!DecodeFields(value, kPartitionFields, p)) return Fail(Malformed("partition"));
  return p;
}

constexpr auto kSuperBlockFields = [](auto& io, auto& s) {
  io.Varint(1, s.fs.value);
  io.Bytes(2, s.name);
  io.Bytes(3, s.uuid);
  io.Varint(4, s.root.value);
  io.Varint(5, s.chunk_size);
  io.Varint(6, s.block_size);
  io.Fixed64(7, s.created.ns);
  io.Varint(8, s.hash_seed);
  io.Varint(9, s.capacity_bytes);
  io.Varint(10, s.capacity_inodes);
  io.Varint(12, s.encrypted);
  io.Varint(13, s.store_generation);
  io.Varint(14, s.original_fs.value);
  io.Varint(15, s.base.fs.value);
  io.Varint(16, s.base.snapshot.value);
  io.Varint(17, s.base.family.value);
  io.Varint(18, s.base.number);
};

std::string EncodeSuperBlock(const SuperBlock& s) {
  return EncodeFields(kSuperBlockFields, s);
}

Result<SuperBlock> DecodeSuperBlock(std::string_view value) {
  SuperBlock s;
  if (!DecodeFields(value, kSuperBlockFields, s) || !s.fs || s.chunk_size == 0 || s.block_size == 0)
    return Fail(Malformed("super block"));
  return s;
}

constexpr auto kFreeObjectFields = [](auto& io, auto& f, auto& location) {
  io.Varint(1, f.block);
  io.Varint(2, f.compaction);
  io.Varint(3, f.inode.value);
  io.Bytes(4, location);
};

std::string EncodeFreeObject(const ObjectRef& f) {
  return EncodeFields(kFreeObjectFields, f, EncodeLocation(f.location));
}

Result<ObjectRef> DecodeFreeObject(ObjectId object_id, std::string_view value) {
  ObjectRef f;
  f.object_id = object_id;
  std::string_view location;
  if (!DecodeFields(value, kFreeObjectFields, f, location) || !DecodeLocation(location, &f.location))
    return Fail(Malformed("free object"));
  return f;
}

constexpr auto kQuotaFields = [](auto& io, auto& q) {
  io.Varint(1, q.bytes);
  io.Varint(2, q.inodes);
};

std::string EncodeQuota(const Quota& q) {
  return EncodeFields(kQuotaFields, q);
}

Result<Quota> DecodeQuota(std::string_view value) {
  Quota q;
  if (!DecodeFields(value, kQuotaFields, q)) return Fail(Malformed("quota"));
  return q;
}

constexpr auto kTombstoneFields = [](auto& io, auto& t) {
  io.Varint(1, t.parent.value);
  io.Bytes(2, t.name);
  io.Fixed64(3, t.deletion.process);
  io.Varint(4, t.deletion.uid);
  io.Fixed64(5, t.parent_mtime.ns);
  io.Varint(6, t.quota.bytes);
  io.Varint(7, t.quota.inodes);
  io.Fixed64(8, t.deletion.listed.ns);
  io.Varint(9, t.deletion.entries);
  io.Varint(10, t.deletion.temporary);
};

std::string EncodeTombstone(const Tombstone& t) {
  return EncodeFields(kTombstoneFields, t);
}

Result<Tombstone> DecodeTombstone(InodeId inode, Timestamp time, std::string_view value) {
  Tombstone t{.inode = inode, .deletion = {.time = time}};
  if (!DecodeFields(value, kTombstoneFields, t) || !t.parent || time.ns <= 0)
    return Fail(Malformed("tombstone"));
  return t;
}

constexpr auto kRefsFields = [](auto& io, auto& refs) {
  io.Varint(1, refs.count);
  io.Varint(2, refs.live);
};

std::string EncodeRefs(const ObjectRefs& refs) {
  return EncodeFields(kRefsFields, refs);
}

Result<ObjectRefs> DecodeRefs(std::string_view value) {
  ObjectRefs refs;
  if (!DecodeFields(value, kRefsFields, refs)) return Fail(Malformed("refs"));
  return refs;
}

std::string EncodeShared(const SharedObject& object) {
  std::string out, inodes, chunks;
  for (const auto& user : object.users) {
    PutVarint(&inodes, user.inode.value);
    PutVarint(&chunks, user.chunk_index);
  }
  ProtoWriter w(&out);
  w.Varint(1, object.size);
  w.Bytes(2, inodes);  // A packed repeated field.
  w.Bytes(3, chunks);
  return out;
}

Result<SharedObject> DecodeShared(ObjectId object_id, std::string_view value) {
  SharedObject object;
  object.object_id = object_id;
  std::vector<uint64_t> inodes, chunks;
  bool ok = true;
  auto parse_varints = [&ok](std::string_view packed, std::vector<uint64_t>* out) {
    const char *p = packed.data(), *end = p + packed.size();
    for (uint64_t v; ok && p < end;) {
      ok = GetVarint(&p, end, &v);
      out->push_back(v);
    }
  };
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) object.size = r.number();
    if (r.field() == 2) parse_varints(r.bytes(), &inodes);
    if (r.field() == 3) parse_varints(r.bytes(), &chunks);
  }
  if (!ok || !r.ok() || object.size == 0 || chunks.size() != inodes.size())
    return Fail(Malformed("shared object"));
  for (size_t i = 0; i < chunks.size(); ++i) object.users.push_back({InodeId(inodes[i]), U32(chunks[i])});
  return object;
}

}  // namespace curvefs::meta
