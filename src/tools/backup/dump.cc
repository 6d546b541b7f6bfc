#include "tools/backup/dump.h"

#include <nlohmann/json.hpp>
#include <utility>

#include "client/fs/data_stack.h"
#include "client/host/token_file.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/uuid.h"
#include "meta/copyset/space.h"
#include "meta/model/delegation.h"
#include "meta/model/keys.h"
#include "meta/model/records.h"
#include "meta/model/volume_space.h"
#include "tools/backup/import.h"
#include "tools/fsck/offline.h"

namespace curvefs::tools {
namespace {

using Json = nlohmann::ordered_json;
using meta::KeyKind;

constexpr int kDumpVersion = 1;

struct KindName {
  KeyKind kind;
  const char* name;
};
constexpr KindName kKinds[] = {
    {KeyKind::kInode, "inode"}, {KeyKind::kDentry, "dentry"},       {KeyKind::kChunk, "chunk"},
    {KeyKind::kXattr, "xattr"}, {KeyKind::kOrphan, "orphan"},       {KeyKind::kFree, "free"},
    {KeyKind::kRefs, "refs"},   {KeyKind::kShared, "shared"},       {KeyKind::kLink, "link"},
    {KeyKind::kQuota, "quota"}, {KeyKind::kPartition, "partition"}, {KeyKind::kSuperBlock, "super"},
    {KeyKind::kSpace, "space"}, {KeyKind::kVolume, "volume"},       {KeyKind::kTombstone, "tombstone"}};

void PutBytes(Json* j, const std::string& field, std::string_view bytes) {
  if (IsPrintableUtf8(bytes)) {
    (*j)[field] = bytes;
  } else {
    (*j)[field + "_base64"] = Base64Encode(bytes);
  }
}

// Reads the fields of one line. A missing field is zero or empty. status() returns the first type error.
class Fields {
 public:
  explicit Fields(const Json& json) : json_(json) {}

  uint64_t Number(const char* field) {
    auto found = json_.find(field);
    if (found == json_.end()) return 0;
    if (found->is_number_unsigned()) return found->get<uint64_t>();
    if (found->is_number_integer()) return static_cast<uint64_t>(found->get<int64_t>());
    return Wrong(field), 0;
  }
  // Reads an array of pairs of numbers.
  std::vector<std::pair<uint64_t, uint64_t>> Pairs(const char* field) {
    std::vector<std::pair<uint64_t, uint64_t>> pairs;
    auto found = json_.find(field);
    if (found == json_.end()) return pairs;
    for (const Json& j : *found) {
      if (!j.is_array() || j.size() != 2 || !j[0].is_number_unsigned() || !j[1].is_number_unsigned())
        return Wrong(field), pairs;
      pairs.emplace_back(j[0].get<uint64_t>(), j[1].get<uint64_t>());
    }
    return pairs;
  }
  // Reads an array of [offset, length] pairs.
  VolumeExtents Extents(const char* field) {
    VolumeExtents extents;
    for (const auto& [offset, length] : Pairs(field)) extents.push_back({offset, length});
    if (!std::ranges::all_of(extents, &VolumeExtent::IsValid)) return Wrong(field), VolumeExtents();
    return extents;
  }
  VolumeLocation Location() {
    return {Number("volume_owner"), Number("volume_data_bytes"), Extents("volume_extents")};
  }
  uint32_t Number32(const char* field) {
    uint64_t value = Number(field);
    if (value > ~uint32_t{0}) Wrong(field);
    return static_cast<uint32_t>(value);
  }
  bool Flag(const char* field) {
    auto found = json_.find(field);
    if (found == json_.end()) return false;
    if (found->is_boolean()) return found->get<bool>();
    return Wrong(field), false;
  }
  Timestamp Time(const char* field) { return {static_cast<int64_t>(Number(field))}; }
  std::string Bytes(const std::string& field) {
    if (auto found = json_.find(field); found != json_.end()) {
      if (found->is_string()) return found->get<std::string>();
      return Wrong(field), std::string();
    }
    auto encoded = json_.find(field + "_base64");
    if (encoded == json_.end()) return {};
    auto bytes = encoded->is_string() ? Base64Decode(encoded->get<std::string>()) : Fail(Code::kInvalid);
    if (!bytes) Wrong(field);
    return bytes ? *std::move(bytes) : std::string();
  }
  const Status& status() const { return status_; }

 private:
  void Wrong(const std::string& field) {
    if (status_.ok()) status_ = {Code::kInvalid, fmt::format("field '{}' has an invalid value", field)};
  }
  const Json& json_;
  Status status_;
};

template <typename T>
void Put(Json* j, const char* field, T value) {
  if (value != T{}) (*j)[field] = value;
}

void PutExtents(Json* j, const char* field, const VolumeExtents& extents) {
  for (const VolumeExtent& extent : extents) (*j)[field].push_back({extent.offset, extent.length});
}

void PutLocation(Json* j, const VolumeLocation& location) {
  Put(j, "volume_owner", location.owner);
  Put(j, "volume_data_bytes", location.data_bytes);
  PutExtents(j, "volume_extents", location.extents);
}

Result<std::string> SpaceFromJson(Fields& f) {
  const uint64_t group = f.Number32("group");
  const VolumeExtents extents = ExtentSet(f.Extents("extents")).extents();
  if (extents.empty() || extents.front().offset / meta::kSpaceGroupBytes != group ||
      (extents.back().end() - 1) / meta::kSpaceGroupBytes != group)
    return Fail(Code::kInvalid, "field 'extents' must list blocks of the group");
  return meta::EncodeSpaceGroup(group, extents);
}

Status InodeToJson(const meta::ParsedKey& key, std::string_view value, Json* j) {
  ASSIGN_OR_RETURN(meta::Inode i, meta::DecodeInode(key.inode, value));
  (*j)["mode"] = i.mode;
  Put(j, "uid", i.uid);
  Put(j, "gid", i.gid);
  Put(j, "nlink", i.nlink);
  Put(j, "length", i.length);
  (*j)["atime_ns"] = i.atime.ns;
  (*j)["mtime_ns"] = i.mtime.ns;
  (*j)["ctime_ns"] = i.ctime.ns;
  if (i.btime.ns != 0) (*j)["btime_ns"] = i.btime.ns;
  Put(j, "rdev", i.rdev);
  Put(j, "parent", i.parent.value);
  Put(j, "former_home", i.former_parent.value);
  Put(j, "anchor", i.anchor.value);
  Put(j, "tombstones", i.tombstones);
  Put(j, "generation", i.generation);
  if (!i.symlink.empty()) PutBytes(j, "symlink", i.symlink);
  Put(j, "version", i.version);
  Put(j, "flags", i.flags);
  Put(j, "bytes", i.bytes);
  return {};
}

std::string InodeFromJson(InodeId id, Fields& f) {
  meta::Inode i;
  i.id = id;
  i.mode = f.Number32("mode");
  i.uid = f.Number32("uid");
  i.gid = f.Number32("gid");
  i.nlink = f.Number32("nlink");
  i.length = f.Number("length");
  i.atime = f.Time("atime_ns");
  i.mtime = f.Time("mtime_ns");
  i.ctime = f.Time("ctime_ns");
  i.btime = f.Time("btime_ns");
  i.rdev = f.Number32("rdev");
  i.parent = InodeId(f.Number("parent"));
  i.former_parent = InodeId(f.Number("former_home"));
  i.anchor = InodeId(f.Number("anchor"));
  i.tombstones = f.Number32("tombstones");
  i.generation = f.Number32("generation");
  i.symlink = f.Bytes("symlink");
  i.version = f.Number("version");
  i.flags = f.Number32("flags");
  i.bytes = f.Number("bytes");
  return meta::EncodeInode(i);
}

Status ChunkToJson(const meta::ParsedKey& key, std::string_view value, Json* j) {
  ASSIGN_OR_RETURN(meta::ChunkRecord c, meta::DecodeChunk(key.inode, key.sequence, value));
  (*j)["offset"] = c.offset;
  (*j)["len"] = c.len;
  if (c.in_object()) {
    (*j)["chunk"] = c.object_id.value;
    (*j)["block"] = c.block;
    Put(j, "compaction", c.compaction);
    (*j)["object_inode"] = c.object_inode.value;
    (*j)["object_offset"] = c.object_offset;
    (*j)["object_size"] = c.object_size;
    (*j)["digest"] = c.digest;
    PutLocation(j, c.location);
  } else if (c.is_inline()) {
    PutBytes(j, "data", c.inline_data);
    (*j)["data_crc"] = c.inline_crc;
  }
  return {};
}

std::string ChunkFromJson(InodeId inode, uint64_t sequence, Fields& f) {
  meta::ChunkRecord c;
  c.sequence = sequence;
  c.offset = f.Number("offset");
  c.len = f.Number("len");
  c.object_id = ObjectId(f.Number("chunk"));
  c.block = f.Number32("block");
  c.compaction = f.Number32("compaction");
  c.object_inode = InodeId(f.Number("object_inode"));
  c.object_offset = f.Number("object_offset");
  c.object_size = f.Number("object_size");
  c.digest = f.Number32("digest");
  c.location = f.Location();
  c.inline_data = f.Bytes("data");
  c.inline_crc = f.Number32("data_crc");
  return meta::EncodeChunk(inode, c);
}

Status SuperToJson(std::string_view value, Json* j) {
  ASSIGN_OR_RETURN(meta::SuperBlock s, meta::DecodeSuperBlock(value));
  (*j)["fs_id"] = s.fs.value;
  PutBytes(j, "name", s.name);
  (*j)["uuid"] = UuidText(s.uuid);
  (*j)["root"] = s.root.value;
  (*j)["chunk_size"] = s.chunk_size;
  (*j)["block_size"] = s.block_size;
  (*j)["created_ns"] = s.created.ns;
  (*j)["hash_seed"] = s.hash_seed;
  Put(j, "capacity_bytes", s.capacity_bytes);
  Put(j, "capacity_inodes", s.capacity_inodes);
  Put(j, "encrypted", s.encrypted);
  Put(j, "store_generation", s.store_generation);
  return {};
}

Result<std::string> SuperFromJson(Fields& f) {
  meta::SuperBlock s;
  s.fs = FsId(f.Number32("fs_id"));
  s.name = f.Bytes("name");
  ASSIGN_OR_RETURN(s.uuid, UuidBytes(f.Bytes("uuid")));
  s.root = InodeId(f.Number("root"));
  s.chunk_size = f.Number("chunk_size");
  s.block_size = f.Number("block_size");
  s.created = f.Time("created_ns");
  s.hash_seed = f.Number("hash_seed");
  s.capacity_bytes = f.Number("capacity_bytes");
  s.capacity_inodes = f.Number("capacity_inodes");
  s.encrypted = f.Flag("encrypted");
  s.store_generation = f.Number("store_generation");
  return meta::EncodeSuperBlock(s);
}

Status ValueToJson(const meta::ParsedKey& key, std::string_view value, Json* j) {
  switch (key.kind) {
    case KeyKind::kInode:
      return InodeToJson(key, value, j);
    case KeyKind::kChunk:
      return ChunkToJson(key, value, j);
    case KeyKind::kSuperBlock:
      return SuperToJson(value, j);
    case KeyKind::kDentry: {
      ASSIGN_OR_RETURN(meta::Dentry d, meta::DecodeDentry(value));
      (*j)["inode"] = d.inode.value;
      (*j)["type"] = d.type;
      return {};
    }
    case KeyKind::kPartition: {
      ASSIGN_OR_RETURN(meta::PartitionRecord p, meta::DecodePartition(value));
      (*j)["next_inode"] = p.next_inode;
      (*j)["next_chunk"] = p.next_object_id;
      (*j)["inodes"] = p.inodes;
      (*j)["bytes"] = p.bytes;
      Put(j, "sweep_from", p.sweep_from);
      Put(j, "volume_bytes", p.volume_bytes);
      return {};
    }
    case KeyKind::kSpace: {
      ASSIGN_OR_RETURN(const VolumeExtents extents, meta::DecodeSpaceGroup(key.space_group, value));
      PutExtents(j, "extents", extents);
      return {};
    }
    case KeyKind::kVolume: {
      ASSIGN_OR_RETURN(const meta::VolumeRecord volume, meta::DecodeVolume(value));
      (*j)["size"] = volume.size;
      Put(j, "pool_bytes", volume.pool_bytes);
      Put(j, "external_bytes", volume.external_bytes);
      return {};
    }
    case KeyKind::kFree: {
      ASSIGN_OR_RETURN(meta::FreeObject o, meta::DecodeFreeObject(key.object_id, value));
      (*j)["block"] = o.block;
      Put(j, "compaction", o.compaction);
      (*j)["inode"] = o.inode.value;
      PutLocation(j, o.location);
      return {};
    }
    case KeyKind::kRefs: {
      ASSIGN_OR_RETURN(const meta::ObjectRefs refs, meta::DecodeRefs(value));
      (*j)["count"] = refs.count;
      Put(j, "live", refs.live);
      return {};
    }
    case KeyKind::kShared: {
      ASSIGN_OR_RETURN(const meta::SharedObject object, meta::DecodeShared(key.object_id, value));
      (*j)["size"] = object.size;
      for (const auto& user : object.users) (*j)["users"].push_back({user.inode.value, user.chunk_index});
      return {};
    }
    case KeyKind::kQuota: {
      ASSIGN_OR_RETURN(meta::Quota q, meta::DecodeQuota(value));
      Put(j, "bytes", q.bytes);
      Put(j, "inodes", q.inodes);
      return {};
    }
    case KeyKind::kXattr:
    case KeyKind::kOrphan:
    case KeyKind::kTombstone:
    case KeyKind::kLink:
      PutBytes(j, "value", value);
      return {};
    default:  // The other kinds are dumped raw.
      return Code::kNotSupported;
  }
}

Json KeyToJson(const meta::ParsedKey& key) {
  Json j;
  for (const KindName& k : kKinds) {
    if (k.kind == key.kind) j["kind"] = k.name;
  }
  j["fs"] = key.fs.value;
  Put(&j, "partition", key.partition.value);
  switch (key.kind) {
    case KeyKind::kTombstone:
      j["time_ns"] = key.time.ns;
      [[fallthrough]];
    case KeyKind::kInode:
    case KeyKind::kOrphan:
    case KeyKind::kQuota:
      j["inode"] = key.inode.value;
      break;
    case KeyKind::kLink:
      j["inode"] = key.inode.value;
      j["parent"] = key.parent.value;
      PutBytes(&j, "name", key.name);
      break;
    case KeyKind::kDentry:
      j["parent"] = key.inode.value;
      j["hash"] = key.name_hash;
      PutBytes(&j, "name", key.name);
      break;
    case KeyKind::kXattr:
      j["inode"] = key.inode.value;
      PutBytes(&j, "name", key.name);
      break;
    case KeyKind::kChunk:
      j["inode"] = key.inode.value;
      j["index"] = key.chunk_index;
      j["sequence"] = key.sequence;
      break;
    case KeyKind::kFree:
    case KeyKind::kRefs:
    case KeyKind::kShared:
      j["chunk"] = key.object_id.value;
      break;
    case KeyKind::kSpace:
      j["owner"] = key.space_owner;
      j["group"] = key.space_group;
      break;
    default:
      break;
  }
  return j;
}

Result<Pair> FieldsToPair(KeyKind kind, Fields& f) {
  const FsId fs(f.Number32("fs"));
  const PartitionId partition(f.Number32("partition"));
  const InodeId inode(f.Number("inode"));
  switch (kind) {
    case KeyKind::kInode:
      return Pair{meta::InodeKey(fs, inode), InodeFromJson(inode, f)};
    case KeyKind::kOrphan:
      return Pair{meta::OrphanKey(fs, inode), f.Bytes("value")};
    case KeyKind::kTombstone:
      return Pair{meta::TombstoneKey(fs, inode, f.Time("time_ns")), f.Bytes("value")};
    case KeyKind::kLink:
      return Pair{meta::LinkKey(fs, inode, InodeId(f.Number("parent")), f.Bytes("name")), f.Bytes("value")};
    case KeyKind::kQuota:
      return Pair{meta::QuotaKey(fs, inode), meta::EncodeQuota({f.Number("bytes"), f.Number("inodes")})};
    case KeyKind::kXattr:
      return Pair{meta::XattrKey(fs, inode, f.Bytes("name")), f.Bytes("value")};
    case KeyKind::kDentry:
      return Pair{meta::DentryKey(fs, InodeId(f.Number("parent")), f.Number("hash"), f.Bytes("name")),
                  meta::EncodeDentry({inode, f.Number32("type")})};
    case KeyKind::kChunk: {
      uint64_t sequence = f.Number("sequence");
      return Pair{meta::ChunkKey(fs, inode, f.Number32("index"), sequence),
                  ChunkFromJson(inode, sequence, f)};
    }
    case KeyKind::kFree: {
      const ObjectId object_id(f.Number("chunk"));
      return Pair{meta::FreeKey(fs, partition, object_id),
                  meta::EncodeFreeObject(
                      {object_id, f.Number32("block"), f.Number32("compaction"), inode, f.Location()})};
    }
    case KeyKind::kRefs:
      return Pair{meta::RefsKey(fs, partition, ObjectId(f.Number("chunk"))),
                  meta::EncodeRefs({f.Number("count"), f.Number("live")})};
    case KeyKind::kShared: {
      meta::SharedObject object{.object_id = ObjectId(f.Number("chunk")), .size = f.Number("size")};
      for (const auto& [user, index] : f.Pairs("users"))
        object.users.push_back({InodeId(user), static_cast<uint32_t>(index)});
      return Pair{meta::SharedKey(fs, partition, object.object_id), meta::EncodeShared(object)};
    }
    case KeyKind::kPartition:
      return Pair{
          meta::PartitionKey(fs, partition),
          meta::EncodePartition({f.Number("next_inode"), f.Number("next_chunk"), f.Number("inodes"),
                                 f.Number("bytes"), f.Number("sweep_from"), f.Number("volume_bytes")})};
    case KeyKind::kSpace: {
      ASSIGN_OR_RETURN(std::string value, SpaceFromJson(f));
      return Pair{meta::SpaceKey(fs, partition, f.Number("owner"), f.Number32("group")), std::move(value)};
    }
    case KeyKind::kVolume:
      return Pair{meta::VolumeKey(fs),
                  meta::EncodeVolume({f.Number("size"), f.Number("pool_bytes"), f.Number("external_bytes")})};
    case KeyKind::kSuperBlock: {
      ASSIGN_OR_RETURN(std::string value, SuperFromJson(f));
      return Pair{meta::SuperBlockKey(fs), std::move(value)};
    }
    default:
      return Fail(Code::kInvalid);
  }
}

Result<Json> ParseLine(std::string_view line) {
  Json j = Json::parse(line, nullptr, /*allow_exceptions=*/false);
  if (j.is_discarded() || !j.is_object()) return Fail(Code::kInvalid, "not a JSON object");
  return j;
}

Result<Pair> PairFromObject(const Json& j) {
  Fields f(j);
  const std::string kind = f.Bytes("kind");
  if (kind == "raw") {
    Pair pair{f.Bytes("key"), f.Bytes("value")};
    RETURN_IF_ERROR(f.status());
    return pair;
  }
  for (const KindName& k : kKinds) {
    if (kind != k.name) continue;
    ASSIGN_OR_RETURN(Pair pair, FieldsToPair(k.kind, f));
    RETURN_IF_ERROR(f.status());
    return pair;
  }
  return Fail(Code::kInvalid, fmt::format("unknown record kind '{}'", kind));
}

}  // namespace

std::string PairToJson(std::string_view key, std::string_view value) {
  meta::ParsedKey parsed;
  if (meta::ParseKey(key, &parsed)) {
    Json j = KeyToJson(parsed);
    if (ValueToJson(parsed, value, &j).ok()) {
      auto back = PairFromObject(j);
      if (back && back->key == key && back->value == value) return j.dump();
    }
  }
  Json j;
  j["kind"] = "raw";
  j["key_base64"] = Base64Encode(key);
  j["value_base64"] = Base64Encode(value);
  return j.dump();
}

Result<Pair> PairFromJson(std::string_view line) {
  ASSIGN_OR_RETURN(Json j, ParseLine(line));
  return PairFromObject(j);
}

namespace {

Result<uint64_t> WriteLines(const kv::View& view, FsId fs, DumpHeader described, Json header,
                            const std::function<Status(const std::string&)>& line) {
  const fs::StoreUrl& url = described.url;
  if (!url.data.empty()) header["data"] = url.data;
  if (url.in_s3()) {
    header["s3_endpoint"] = url.s3_endpoint;
    header["s3_region"] = url.s3_region;
    header["s3_style"] = url.s3_style;
    PutBytes(&header, "s3_ca", url.s3_ca);
    header["s3_sse"] = url.s3_sse;
    header["s3_storage_class"] = url.s3_storage_class;
  }
  // Damaged metadata without a super block can be dumped, but loaded only into a directory.
  std::string encoded;
  if (const auto super = view.Get(meta::SuperBlockKey(fs), &encoded).ok() ? meta::DecodeSuperBlock(encoded)
                                                                          : Fail(Code::kNotFound)) {
    fs::DescribeImage(*super, &described.image);
    RETURN_IF_ERROR(metaserver::ForEachPartition(view, [&](FsId owner, PartitionId partition) {
      if (owner == fs) described.image.set_partitions(partition.value + 1);
      return true;
    }));
    header["image"] = Base64Encode(described.image.SerializeAsString());
  }
  RETURN_IF_ERROR(line(header.dump()));
  uint64_t pairs = 0;
  Status failure;
  RETURN_IF_ERROR(view.Scan("", "", [&](std::string_view key, std::string_view value) {
    failure = line(PairToJson(key, value));
    ++pairs;
    return failure.ok();
  }));
  RETURN_IF_ERROR(failure);
  Json end;
  end["kind"] = "end";
  end["pairs"] = pairs;
  RETURN_IF_ERROR(line(end.dump()));
  return pairs;
}

fs::StoreUrl UrlIn(Fields& f) {
  return {f.Bytes("data"),  f.Bytes("s3_endpoint"), f.Bytes("s3_region"),       f.Bytes("s3_style"),
          f.Bytes("s3_ca"), f.Bytes("s3_sse"),      f.Bytes("s3_storage_class")};
}

}  // namespace

Result<uint64_t> WriteDump(const kv::View& view, FsId fs, DumpHeader described,
                           const std::function<Status(const std::string&)>& line) {
  Json header{{"curvefs_dump", kDumpVersion}, {"cluster", true}, {"uuid", described.image.uuid()}};
  PutBytes(&header, "name", described.image.name());
  return WriteLines(view, fs, std::move(described), std::move(header), line);
}

Result<DumpHeader> ParseDumpHeader(const std::string& line) {
  const auto json = ParseLine(line);
  const Status malformed(Code::kInvalid, "line 1: not the header of a complete dump");
  if (!json) return Fail(malformed);
  Fields f(*json);
  if (f.Number("curvefs_dump") > kDumpVersion)
    return Fail(Code::kUnsupportedVersion,
                "the dump was written by a newer curvefs; load it with that version");
  DumpHeader header{.url = UrlIn(f), .from_cluster = json->contains("cluster")};
  const std::string image = Base64Decode(f.Bytes("image")).value_or("");
  if (!f.status().ok() || image.empty() || !header.image.ParseFromString(image)) return Fail(malformed);
  return header;
}

Result<uint64_t> ReadDumpRecords(const std::function<bool(std::string*)>& next, const fs::RecordSink& sink) {
  std::string line;
  for (uint64_t pairs = 0;; ++pairs) {
    const auto wrong = [&](const std::string& what) {
      return Fail(Code::kInvalid, fmt::format("line {}: {}", pairs + 2, what));
    };
    if (!next(&line)) return wrong("the dump is truncated: its end line is missing");
    const auto j = ParseLine(line);
    if (!j) return wrong(j.error().message());
    if (Fields(*j).Bytes("kind") == "end") {
      if (Fields(*j).Number("pairs") == pairs) return pairs;
      return wrong("the dump is incomplete: the number of records does not match its end line");
    }
    const auto pair = PairFromObject(*j);
    if (!pair) return wrong(pair.error().message());
    if (pair->key.empty() || pair->key.size() > kMaxKey || pair->value.size() > kMaxValue)
      return wrong("key or value too long");
    RETURN_IF_ERROR(sink(pair->key, pair->value));
  }
}

Result<uint64_t> Dump(Disk& disk, const std::string& path,
                      const std::function<Status(const std::string&)>& line) {
  fs::DirLockHolder user{.command = "dump"};
  ASSIGN_OR_RETURN(auto dir,
                   fs::FsDir::Open(disk, path, fs::FsDir::Create::kNo, {}, user, /*read_only=*/true));
  ASSIGN_OR_RETURN(auto store, OfflineStore::Open(disk, *dir, {}));
  fs::WarnIfUploadsPending(disk, *dir);
  const fs::FsDescription& d = dir->description();
  Json header;
  header["curvefs_dump"] = kDumpVersion;
  header["uuid"] = d.uuid;
  PutBytes(&header, "name", d.name);
  header["engine"] = EngineName(d.engine);
  if (d.compress != object::Compression::kNone) header["compress"] = object::CompressionName(d.compress);
  if (!d.wrapped_key.empty()) header["wrapped_key"] = d.wrapped_key;
  // A directory that is loaded from the dump is a copy, and does not own a shared data store.
  if (d.store_generation != 0) {
    header["store_generation"] = d.store_generation;
    header["directory_id"] = d.directory_id;
  }
  DumpHeader described{.url = d.url};
  fs::DescribeImage(d, &described.image);
  ASSIGN_OR_RETURN(const bool has_recovery_key, disk.Exists(path + fs::kRecoveryKeyFile));
  described.image.set_require_token(has_recovery_key);
  ASSIGN_OR_RETURN(const uint64_t pairs,
                   WriteLines(store->view(), FsId(1), std::move(described), std::move(header), line));
  RETURN_IF_ERROR(dir->MarkClean());
  return pairs;
}

Result<uint64_t> Load(Disk& disk, const std::string& path, const std::function<bool(std::string*)>& next,
                      std::string_view engine) {
  std::string line;
  const auto wrong = [](const std::string& what) { return Fail(Code::kInvalid, "line 1: " + what); };
  if (!next(&line)) return wrong("the dump is empty");
  auto header = ParseLine(line);
  if (!header) return wrong("not the header of a dump: " + header.error().message());
  Fields f(*header);
  const uint64_t version = f.Number("curvefs_dump");
  if (version == 0) return wrong("not the header of a dump");
  if (version > kDumpVersion)
    return Fail(Code::kUnsupportedVersion,
                "the dump was written by a newer curvefs; load it with that version");
  fs::FsDescription fresh;
  fresh.uuid = f.Bytes("uuid");
  fresh.name = f.Bytes("name");
  ASSIGN_OR_RETURN(fresh.engine, fs::ParseEngine(engine.empty() ? f.Bytes("engine") : std::string(engine)));
  fresh.url = UrlIn(f);
  if (header->contains("compress")) {
    ASSIGN_OR_RETURN(fresh.compress, object::ParseCompression(f.Bytes("compress")));
  }
  if (header->contains("wrapped_key")) fresh.wrapped_key = f.Bytes("wrapped_key");
  fresh.store_generation = f.Number("store_generation");
  fresh.directory_id = f.Bytes("directory_id");
  fresh.state = fs::FsDescription::State::kLoading;
  if (!f.status().ok() || !UuidBytes(fresh.uuid)) return wrong("not the header of a dump");

  fs::DirLockHolder user{.command = "load"};
  ASSIGN_OR_RETURN(auto dir, fs::FsDir::Open(disk, path, fs::FsDir::Create::kMustBeEmpty, fresh, user,
                                             /*read_only=*/false));
  ASSIGN_OR_RETURN(auto store, OfflineStore::Open(disk, *dir, {.write = true}));
  uint64_t pairs = 0;
  const auto records = [&](const fs::RecordSink& sink) -> Status {
    ASSIGN_OR_RETURN(pairs, ReadDumpRecords(next, sink));
    return {};
  };
  RETURN_IF_ERROR(
      ImportRecords(records, FsId(), [&](const kv::WriteBatch& batch) { return store->Commit(batch); }));
  RETURN_IF_ERROR(store->Finish());
  RETURN_IF_ERROR(dir->MarkReady());
  RETURN_IF_ERROR(dir->MarkClean());
  return pairs;
}

}  // namespace curvefs::tools
