#include "meta/model/records.h"

#include "common/base/bytes.h"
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

std::string EncodeInode(const Inode& i) {
  std::string out;
  out.reserve(96 + i.symlink.size());
  ProtoWriter w(&out);
  w.Varint(1, i.mode);
  w.Varint(2, i.uid);
  w.Varint(3, i.gid);
  w.Varint(4, i.nlink);
  w.Varint(5, i.length);
  w.Fixed64(6, static_cast<uint64_t>(i.atime.ns));
  w.Fixed64(7, static_cast<uint64_t>(i.mtime.ns));
  w.Fixed64(8, static_cast<uint64_t>(i.ctime.ns));
  w.Varint(9, i.rdev);
  w.Varint(10, i.parent.value);
  w.Bytes(11, i.symlink);
  w.Varint(12, i.version);
  w.Varint(13, i.flags);
  w.Varint(15, i.bytes);
  w.Varint(16, i.former_parent.value);
  w.Fixed64(17, static_cast<uint64_t>(i.btime.ns));
  w.Varint(18, i.anchor.value);
  w.Varint(19, i.tombstones);
  w.Varint(20, i.generation);
  w.Varint(21, static_cast<uint64_t>(i.restored_since.ns));
  return out;
}

Result<Inode> DecodeInode(InodeId id, std::string_view value) {
  Inode i;
  i.id = id;
  ProtoReader r(value);
  while (r.Next()) {
    switch (r.field()) {
      case 1:
        i.mode = U32(r.number());
        break;
      case 2:
        i.uid = U32(r.number());
        break;
      case 3:
        i.gid = U32(r.number());
        break;
      case 4:
        i.nlink = U32(r.number());
        break;
      case 5:
        i.length = r.number();
        break;
      case 6:
        i.atime.ns = static_cast<int64_t>(r.number());
        break;
      case 7:
        i.mtime.ns = static_cast<int64_t>(r.number());
        break;
      case 8:
        i.ctime.ns = static_cast<int64_t>(r.number());
        break;
      case 9:
        i.rdev = U32(r.number());
        break;
      case 10:
        i.parent = InodeId(r.number());
        break;
      case 11:
        i.symlink = r.bytes();
        break;
      case 12:
        i.version = r.number();
        break;
      case 13:
        i.flags = U32(r.number());
        break;
      case 15:
        i.bytes = r.number();
        break;
      case 16:
        i.former_parent = InodeId(r.number());
        break;
      case 17:
        i.btime.ns = static_cast<int64_t>(r.number());
        break;
      case 18:
        i.anchor = InodeId(r.number());
        break;
      case 19:
        i.tombstones = U32(r.number());
        break;
      case 20:
        i.generation = U32(r.number());
        break;
      case 21:
        i.restored_since.ns = static_cast<int64_t>(r.number());
        break;
      default:
        break;
    }
  }
  if (!r.ok() || (i.mode & S_IFMT) == 0) return Fail(Malformed("inode"));
  return i;
}

std::string EncodeDentry(const Dentry& d) {
  std::string out;
  ProtoWriter w(&out);
  w.Varint(1, d.inode.value);
  w.Varint(2, d.type);
  return out;
}

Result<Dentry> DecodeDentry(std::string_view value) {
  Dentry d;
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) d.inode = InodeId(r.number());
    if (r.field() == 2) d.type = U32(r.number());
  }
  if (!r.ok() || !d.inode) return Fail(Malformed("dentry"));
  return d;
}

std::string EncodeChunk(InodeId inode, const ChunkRecord& c) {
  std::string out;
  out.reserve(64 + c.inline_data.size());
  ProtoWriter w(&out);
  w.Varint(1, c.offset);
  w.Varint(2, c.len);
  w.Varint(3, c.object_id.value);
  w.Varint(4, c.block);
  w.Varint(5, c.compaction);
  w.Varint(6, c.object_inode == inode ? 0 : c.object_inode.value);
  w.Varint(7, c.object_offset);
  w.Varint(8, c.object_size);
  w.Fixed32(9, c.digest);
  w.Bytes(10, c.inline_data);
  w.Fixed32(11, c.inline_crc);
  w.Bytes(12, EncodeLocation(c.location));
  w.Fixed64(13, c.loan.value);
  w.Varint(14, c.lender.value);
  return out;
}

Result<ChunkRecord> DecodeChunk(InodeId inode, uint64_t sequence, std::string_view value) {
  ChunkRecord c;
  c.sequence = sequence;
  ProtoReader r(value);
  while (r.Next()) {
    switch (r.field()) {
      case 1:
        c.offset = r.number();
        break;
      case 2:
        c.len = r.number();
        break;
      case 3:
        c.object_id = ObjectId(r.number());
        break;
      case 4:
        c.block = U32(r.number());
        break;
      case 5:
        c.compaction = U32(r.number());
        break;
      case 6:
        c.object_inode = InodeId(r.number());
        break;
      case 7:
        c.object_offset = r.number();
        break;
      case 8:
        c.object_size = r.number();
        break;
      case 9:
        c.digest = U32(r.number());
        break;
      case 10:
        c.inline_data = r.bytes();
        break;
      case 11:
        c.inline_crc = U32(r.number());
        break;
      case 12:
        if (!DecodeLocation(r.bytes(), &c.location)) return Fail(Malformed("chunk"));
        break;
      case 13:
        c.loan = ObjectId(r.number());
        break;
      case 14:
        c.lender = PartitionId(U32(r.number()));
        break;
      default:
        break;
    }
  }
  if (c.in_object() && !c.object_inode) c.object_inode = inode;
  if (!r.ok() || !c.IsValid()) return Fail(Malformed("chunk"));
  return c;
}

bool ChunkRecord::IsValid() const {
  if (end() <= offset || !location.IsValid()) return false;
  if (!in_object()) return !is_inline() || inline_data.size() == len;
  return !is_inline() && object_size <= kBlockSize && object_offset <= object_size &&
         len <= object_size - object_offset;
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
    if (r.field() == 2) e.len = r.number();
    if (r.field() == 3) e.in_object = r.number() != 0;
    if (r.field() == 10) e.is_inline = !r.bytes().empty();
  }
  if (!r.ok() || e.len == 0 || e.end() <= e.offset) return Fail(Malformed("chunk"));
  return e;
}

std::string EncodePartition(const PartitionRecord& p) {
  std::string out;
  ProtoWriter w(&out);
  w.Varint(1, p.next_inode);
  w.Varint(2, p.next_object_id);
  w.Varint(3, p.inodes);
  w.Varint(4, p.bytes);
  w.Varint(5, p.sweep_from);
  w.Varint(6, p.volume_bytes);
  return out;
}

Result<PartitionRecord> DecodePartition(std::string_view value) {
  PartitionRecord p;
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) p.next_inode = r.number();
    if (r.field() == 2) p.next_object_id = r.number();
    if (r.field() == 3) p.inodes = r.number();
    if (r.field() == 4) p.bytes = r.number();
    if (r.field() == 5) p.sweep_from = r.number();
    if (r.field() == 6) p.volume_bytes = r.number();
  }
  if (!r.ok()) return Fail(Malformed("partition"));
  return p;
}

std::string EncodeSuperBlock(const SuperBlock& s) {
  std::string out;
  ProtoWriter w(&out);
  w.Varint(1, s.fs.value);
  w.Bytes(2, s.name);
  w.Bytes(3, s.uuid);
  w.Varint(4, s.root.value);
  w.Varint(5, s.chunk_size);
  w.Varint(6, s.block_size);
  w.Fixed64(7, static_cast<uint64_t>(s.created.ns));
  w.Varint(8, s.hash_seed);
  w.Varint(9, s.capacity_bytes);
  w.Varint(10, s.capacity_inodes);
  w.Varint(12, s.encrypted);
  w.Varint(13, s.store_generation);
  w.Varint(14, s.original_fs.value);
  return out;
}

Result<SuperBlock> DecodeSuperBlock(std::string_view value) {
  SuperBlock s;
  ProtoReader r(value);
  while (r.Next()) {
    switch (r.field()) {
      case 1:
        s.fs = FsId(U32(r.number()));
        break;
      case 2:
        s.name = r.bytes();
        break;
      case 3:
        s.uuid = r.bytes();
        break;
      case 4:
        s.root = InodeId(r.number());
        break;
      case 5:
        s.chunk_size = r.number();
        break;
      case 6:
        s.block_size = r.number();
        break;
      case 7:
        s.created.ns = static_cast<int64_t>(r.number());
        break;
      case 8:
        s.hash_seed = r.number();
        break;
      case 9:
        s.capacity_bytes = r.number();
        break;
      case 10:
        s.capacity_inodes = r.number();
        break;
      case 12:
        s.encrypted = r.number() != 0;
        break;
      case 13:
        s.store_generation = r.number();
        break;
      case 14:
        s.original_fs = FsId(U32(r.number()));
        break;
      default:
        break;
    }
  }
  if (!r.ok() || !s.fs || s.chunk_size == 0 || s.block_size == 0) return Fail(Malformed("super block"));
  return s;
}

std::string EncodeFreeObject(const FreeObject& f) {
  std::string out;
  ProtoWriter w(&out);
  w.Varint(1, f.block);
  w.Varint(2, f.compaction);
  w.Varint(3, f.inode.value);
  w.Bytes(4, EncodeLocation(f.location));
  return out;
}

Result<FreeObject> DecodeFreeObject(ObjectId object_id, std::string_view value) {
  FreeObject f;
  f.object_id = object_id;
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) f.block = U32(r.number());
    if (r.field() == 2) f.compaction = U32(r.number());
    if (r.field() == 3) f.inode = InodeId(r.number());
    if (r.field() == 4 && !DecodeLocation(r.bytes(), &f.location)) return Fail(Malformed("free object"));
  }
  if (!r.ok()) return Fail(Malformed("free object"));
  return f;
}

std::string EncodeQuota(const Quota& q) {
  std::string out;
  ProtoWriter w(&out);
  w.Varint(1, q.bytes);
  w.Varint(2, q.inodes);
  return out;
}

Result<Quota> DecodeQuota(std::string_view value) {
  Quota q;
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) q.bytes = r.number();
    if (r.field() == 2) q.inodes = r.number();
  }
  if (!r.ok()) return Fail(Malformed("quota"));
  return q;
}

std::string EncodeTombstone(const Tombstone& t) {
  std::string out;
  ProtoWriter w(&out);
  w.Varint(1, t.parent.value);
  w.Bytes(2, t.name);
  w.Fixed64(3, t.deletion.process);
  w.Varint(4, t.deletion.uid);
  w.Fixed64(5, static_cast<uint64_t>(t.parent_mtime.ns));
  w.Varint(6, t.quota.bytes);
  w.Varint(7, t.quota.inodes);
  w.Fixed64(8, static_cast<uint64_t>(t.deletion.listed.ns));
  w.Varint(9, t.deletion.entries);
  w.Varint(10, t.deletion.temporary);
  return out;
}

Result<Tombstone> DecodeTombstone(InodeId inode, Timestamp time, std::string_view value) {
  Tombstone t{.inode = inode, .deletion = {.time = time}};
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) t.parent = InodeId(r.number());
    if (r.field() == 2) t.name = r.bytes();
    if (r.field() == 3) t.deletion.process = r.number();
    if (r.field() == 4) t.deletion.uid = U32(r.number());
    if (r.field() == 5) t.parent_mtime.ns = static_cast<int64_t>(r.number());
    if (r.field() == 6) t.quota.bytes = r.number();
    if (r.field() == 7) t.quota.inodes = r.number();
    if (r.field() == 8) t.deletion.listed.ns = static_cast<int64_t>(r.number());
    if (r.field() == 9) t.deletion.entries = U32(r.number());
    if (r.field() == 10) t.deletion.temporary = r.number() != 0;
  }
  if (!r.ok() || !t.parent || time.ns <= 0) return Fail(Malformed("tombstone"));
  return t;
}

std::string EncodeRefs(const ObjectRefs& refs) {
  std::string out;
  ProtoWriter w(&out);
  w.Varint(1, refs.count);
  w.Varint(2, refs.live);
  return out;
}

Result<ObjectRefs> DecodeRefs(std::string_view value) {
  ObjectRefs refs;
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) refs.count = r.number();
    if (r.field() == 2) refs.live = r.number();
  }
  if (!r.ok()) return Fail(Malformed("refs"));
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
