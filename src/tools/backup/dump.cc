#include "tools/backup/dump.h"

#include <algorithm>
#include <istream>
#include <ostream>
#include <utility>

#include "client/assembly/data_stack.h"
#include "client/local_state/token_file.h"
#include "common/base/format.h"
#include "common/base/json.h"
#include "common/base/log.h"
#include "common/base/printable.h"
#include "common/base/uuid.h"
#include "meta/copyset/space.h"
#include "meta/model/keys.h"
#include "meta/model/records.h"
#include "meta/model/volume_space.h"
#include "tools/fsck/offline.h"

namespace curvefs::tools {
namespace {

using Json = nlohmann::ordered_json;
using meta::KeyKind;

constexpr int kDumpVersion = 1, kDumpVersionWithImports = 2;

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

// Maps variables to the fields of one line, in either direction, so that one function describes each format.
// When reading, a missing field is zero or empty, and status() returns the first invalid one.
class Fields {
 public:
  enum Direction { kRead, kWrite };
  enum Presence { kAlways, kIfSet };  // Whether a zero or empty value is written.
  using NumberPairs = std::vector<std::pair<uint64_t, uint64_t>>;

  Fields(Json& json, Direction direction) : json_(json), reading_(direction == kRead) {}

  template <std::integral T>
  void Map(const char* field, T& value, Presence presence = kAlways) {
    if (!reading_) {
      if (value || presence == kAlways) json_[field] = value;
      return;
    }
    value = T();
    if (!json_.contains(field)) return;
    const Json& found = json_[field];
    const bool valid = std::is_same_v<T, bool> ? found.is_boolean()
                                               : found.is_number_integer() &&
                                                     (sizeof(T) == 8 || found.get<uint64_t>() <= UINT32_MAX);
    if (Require(field, valid)) value = found.get<T>();
  }
  void Map(const std::string& field, std::string& bytes, Presence presence = kAlways) {
    const bool plain = reading_ ? json_.contains(field) : IsPrintableUtf8(bytes);
    const std::string name = plain ? field : field + "_base64";
    if (!reading_) {
      if (!bytes.empty() || presence == kAlways) json_[name] = plain ? bytes : Base64Encode(bytes);
      return;
    }
    bytes.clear();
    if (!json_.contains(name) || !Require(field, json_[name].is_string())) return;
    json_[name].get_to(bytes);
    if (plain) return;
    if (auto decoded = Base64Decode(bytes); Require(field, decoded.has_value())) bytes = *std::move(decoded);
  }
  // Writes `pairs`, or returns those that it has read.
  NumberPairs MapPairs(const char* field, NumberPairs pairs) {
    if (!reading_) {
      for (const auto& [first, second] : pairs) json_[field].push_back({first, second});
      return pairs;
    }
    pairs.clear();
    if (!json_.contains(field)) return pairs;
    for (const Json& j : json_[field]) {
      if (Require(field,
                  j.is_array() && j.size() == 2 && j[0].is_number_unsigned() && j[1].is_number_unsigned()))
        pairs.emplace_back(j[0].get<uint64_t>(), j[1].get<uint64_t>());
    }
    return pairs;
  }
  // Records an error unless `valid`, which it returns.
  bool Require(std::string_view field, bool valid) {
    if (!valid && status_.ok())
      status_ = {Code::kInvalid, fmt::format("field '{}' has an invalid value", field)};
    return valid;
  }
  bool reading() const { return reading_; }
  const Status& status() const { return status_; }

 private:
  Json& json_;
  const bool reading_;
  Status status_;
};
constexpr auto kIfSet = Fields::kIfSet;

void MapExtents(Fields& f, const char* field, VolumeExtents& extents) {
  Fields::NumberPairs pairs;
  for (const VolumeExtent& extent : std::exchange(extents, {}))
    pairs.emplace_back(extent.offset, extent.length);
  for (const auto& [offset, length] : f.MapPairs(field, pairs)) extents.push_back({offset, length});
  if (!f.Require(field, std::ranges::all_of(extents, &VolumeExtent::IsValid))) extents.clear();
}

void MapLocation(Fields& f, VolumeLocation& location) {
  f.Map("volume_owner", location.owner, kIfSet);
  f.Map("volume_data_bytes", location.data_bytes, kIfSet);
  MapExtents(f, "volume_extents", location.extents);
}

// The following functions map the fields of one kind of value, and return its encoding.

std::string MapSpace(Fields& f, uint64_t group, VolumeExtents extents) {
  MapExtents(f, "extents", extents);
  extents = ExtentSet(extents).extents();
  const bool in_group = !extents.empty() && extents.front().offset / meta::kSpaceGroupBytes == group &&
                        (extents.back().end() - 1) / meta::kSpaceGroupBytes == group;
  return f.Require("extents", in_group) ? meta::EncodeSpaceGroup(group, extents) : "";
}

std::string MapInode(Fields& f, meta::Inode i) {
  f.Map("mode", i.mode);
  f.Map("uid", i.uid, kIfSet);
  f.Map("gid", i.gid, kIfSet);
  f.Map("nlink", i.nlink, kIfSet);
  f.Map("length", i.length, kIfSet);
  f.Map("atime_ns", i.atime.ns);
  f.Map("mtime_ns", i.mtime.ns);
  f.Map("ctime_ns", i.ctime.ns);
  f.Map("btime_ns", i.btime.ns, kIfSet);
  f.Map("rdev", i.rdev, kIfSet);
  f.Map("parent", i.parent.value, kIfSet);
  f.Map("former_home", i.former_parent.value, kIfSet);
  f.Map("anchor", i.anchor.value, kIfSet);
  f.Map("tombstones", i.tombstones, kIfSet);
  f.Map("generation", i.generation, kIfSet);
  f.Map("import_name", i.import_name, kIfSet);
  f.Map("import_version", i.import_version, kIfSet);
  f.Map("snapshots_digest", i.snapshots_digest, kIfSet);
  f.Map("snapshot_bytes", i.snapshot_bytes, kIfSet);
  f.Map("symlink", i.symlink, kIfSet);
  f.Map("version", i.version, kIfSet);
  f.Map("flags", i.flags, kIfSet);
  f.Map("bytes", i.bytes, kIfSet);
  return meta::EncodeInode(i);
}

std::string MapChunk(Fields& f, InodeId inode, meta::ChunkRecord c) {
  f.Map("offset", c.offset);
  f.Map("len", c.len);
  if (f.reading() || c.in_any_object()) {
    f.Map("chunk", c.object_id.value);
    f.Map("block", c.block);
    f.Map("compaction", c.compaction, kIfSet);
    f.Map("object_inode", c.object_inode.value);
    f.Map("object_offset", c.object_offset);
    f.Map("object_size", c.object_size);
    f.Map("digest", c.digest);
    MapLocation(f, c.location);
  }
  f.Map("foreign", c.foreign, kIfSet);
  f.Map("data", c.inline_data, kIfSet);
  f.Map("data_crc", c.inline_crc, kIfSet);
  return meta::EncodeChunk(inode, c);
}

std::string MapSuperBlock(Fields& f, meta::SuperBlock s) {
  f.Map("fs_id", s.fs.value);
  f.Map("name", s.name);
  std::string uuid = UuidText(s.uuid);
  f.Map("uuid", uuid);
  s.uuid = UuidBytes(uuid).value_or("");
  f.Map("root", s.root.value);
  f.Map("chunk_size", s.chunk_size);
  f.Map("block_size", s.block_size);
  f.Map("created_ns", s.created.ns);
  f.Map("hash_seed", s.hash_seed);
  f.Map("capacity_bytes", s.capacity_bytes, kIfSet);
  f.Map("capacity_inodes", s.capacity_inodes, kIfSet);
  f.Map("encrypted", s.encrypted, kIfSet);
  f.Map("store_generation", s.store_generation, kIfSet);
  return f.Require("uuid", !s.uuid.empty()) ? meta::EncodeSuperBlock(s) : "";
}

std::string MapPack(Fields& f, meta::SharedObject pack) {
  f.Map("size", pack.size);
  Fields::NumberPairs users;
  for (const auto& user : std::exchange(pack.users, {}))
    users.emplace_back(user.inode.value, user.chunk_index);
  for (const auto& [inode, index] : f.MapPairs("users", users))
    pack.users.push_back({InodeId(inode), static_cast<uint32_t>(index)});
  return meta::EncodeShared(pack);
}

// When reading, `value` is empty, so the record starts with its defaults.
std::string MapValue(Fields& f, const meta::ParsedKey& key, std::string value) {
  switch (key.kind) {
    case KeyKind::kInode:
      return MapInode(f, meta::DecodeInode(key.inode, value).value_or(meta::Inode{.id = key.inode}));
    case KeyKind::kChunk:
      return MapChunk(f, key.inode,
                      meta::DecodeChunk(key.inode, key.sequence, value).value_or(meta::ChunkRecord()));
    case KeyKind::kSuperBlock:
      return MapSuperBlock(f, meta::DecodeSuperBlock(value).value_or(meta::SuperBlock()));
    case KeyKind::kShared:
      return MapPack(f, meta::DecodeShared(key.object_id, value).value_or(meta::SharedObject()));
    case KeyKind::kSpace:
      return MapSpace(f, key.space_group,
                      meta::DecodeSpaceGroup(key.space_group, value).value_or(VolumeExtents()));
    case KeyKind::kDentry: {
      auto dentry = meta::DecodeDentry(value).value_or(meta::Dentry());
      f.Map("inode", dentry.inode.value);
      f.Map("type", dentry.type);
      return meta::EncodeDentry(dentry);
    }
    case KeyKind::kPartition: {
      auto counters = meta::DecodePartition(value).value_or(meta::PartitionRecord());
      f.Map("next_inode", counters.next_inode);
      f.Map("next_chunk", counters.next_object_id);
      f.Map("inodes", counters.inodes);
      f.Map("bytes", counters.bytes);
      f.Map("sweep_from", counters.sweep_from, kIfSet);
      f.Map("volume_bytes", counters.volume_bytes, kIfSet);
      return meta::EncodePartition(counters);
    }
    case KeyKind::kVolume: {
      auto volume = meta::DecodeVolume(value).value_or(meta::VolumeRecord());
      f.Map("size", volume.size);
      f.Map("pool_bytes", volume.pool_bytes, kIfSet);
      f.Map("external_bytes", volume.external_bytes, kIfSet);
      return meta::EncodeVolume(volume);
    }
    case KeyKind::kFree: {
      auto object = meta::DecodeFreeObject(key.object_id, value).value_or(meta::ObjectRef());
      f.Map("block", object.block);
      f.Map("compaction", object.compaction, kIfSet);
      f.Map("inode", object.inode.value);
      MapLocation(f, object.location);
      return meta::EncodeFreeObject(object);
    }
    case KeyKind::kRefs: {
      auto refs = meta::DecodeRefs(value).value_or(meta::ObjectRefs());
      f.Map("count", refs.count);
      f.Map("live", refs.live, kIfSet);
      return meta::EncodeRefs(refs);
    }
    case KeyKind::kQuota: {
      auto quota = meta::DecodeQuota(value).value_or(meta::Quota());
      f.Map("bytes", quota.bytes, kIfSet);
      f.Map("inodes", quota.inodes, kIfSet);
      return meta::EncodeQuota(quota);
    }
    default:
      f.Map("value", value);
      return value;
  }
}

// Returns the encoded key. Its kind must be in kKinds.
std::string MapKey(Fields& f, meta::ParsedKey& key) {
  std::string name(key.name);
  f.Map("fs", key.fs.value);
  f.Map("partition", key.partition.value, kIfSet);
  switch (key.kind) {
    case KeyKind::kTombstone:
      f.Map("time_ns", key.time.ns);
      f.Map("inode", key.inode.value);
      return meta::TombstoneKey(key.fs, key.inode, key.time);
    case KeyKind::kInode:
    case KeyKind::kOrphan:
    case KeyKind::kQuota:
      f.Map("inode", key.inode.value);
      return meta::InodePrefix(key.fs, key.kind, key.inode);
    case KeyKind::kLink:
      f.Map("inode", key.inode.value);
      f.Map("parent", key.parent.value);
      f.Map("name", name);
      return meta::LinkKey(key.fs, key.inode, key.parent, name);
    case KeyKind::kDentry:
      f.Map("parent", key.inode.value);
      f.Map("hash", key.name_hash);
      f.Map("name", name);
      return meta::DentryKey(key.fs, key.inode, key.name_hash, name);
    case KeyKind::kXattr:
      f.Map("inode", key.inode.value);
      f.Map("name", name);
      return meta::XattrKey(key.fs, key.inode, name);
    case KeyKind::kChunk:
      f.Map("inode", key.inode.value);
      f.Map("index", key.chunk_index);
      f.Map("sequence", key.sequence);
      return meta::ChunkKey(key.fs, key.inode, key.chunk_index, key.sequence);
    case KeyKind::kFree:
      f.Map("chunk", key.object_id.value);
      return meta::FreeKey(key.fs, key.partition, key.object_id);
    case KeyKind::kRefs:
      f.Map("chunk", key.object_id.value);
      return meta::RefsKey(key.fs, key.partition, key.object_id);
    case KeyKind::kShared:
      f.Map("chunk", key.object_id.value);
      return meta::SharedKey(key.fs, key.partition, key.object_id);
    case KeyKind::kSpace:
      f.Map("owner", key.space_owner);
      f.Map("group", key.space_group);
      return meta::SpaceKey(key.fs, key.partition, key.space_owner, key.space_group);
    default:
      return meta::KindPrefix(key.fs, key.partition, key.kind);
  }
}

Result<Pair> PairFromObject(Json& j) {
  if (!j.is_object()) return Fail(Code::kInvalid, "not a JSON object");
  Fields f(j, Fields::kRead);
  std::string kind;
  f.Map("kind", kind);
  Pair pair;
  if (kind == "raw") {
    f.Map("key", pair.key);
    f.Map("value", pair.value);
  } else {
    const auto* known = std::ranges::find(kKinds, kind, &KindName::name);
    if (known == std::end(kKinds)) return Fail(Code::kInvalid, fmt::format("unknown record kind '{}'", kind));
    meta::ParsedKey key{.kind = known->kind};
    pair.key = MapKey(f, key);
    pair.value = MapValue(f, key, "");
  }
  RETURN_IF_ERROR(f.status());
  if (pair.key.empty() || pair.key.size() > kMaxKey || pair.value.size() > kMaxValue)
    return Fail(Code::kInvalid, "key or value too long");
  return pair;
}

Status MapHeader(Fields& f, Original& original, uint64_t version = 0) {
  f.Map("curvefs_dump", version);
  if (version > kDumpVersionWithImports)
    return {Code::kUnsupportedVersion, "the dump was written by a newer curvefs; load it with that version"};
  f.Require("curvefs_dump", version != 0);
  bool cluster = !original.standalone_dump;
  f.Map("cluster", cluster, kIfSet);
  original.standalone_dump = !cluster;
  fs::FsDescription& d = original.description;
  f.Map("uuid", d.uuid);
  f.Map("name", d.name);
  if (!cluster) {
    f.Require("uuid", UuidBytes(d.uuid).has_value());
    std::string engine(EngineName(d.engine)), compress(store::CompressionName(d.compress));
    f.Map("engine", engine);
    f.Map("compress", compress);
    RETURN_IF_ERROR(f.status());
    ASSIGN_OR_RETURN(d.engine, fs::ParseEngine(engine));
    ASSIGN_OR_RETURN(d.compress, store::ParseCompression(compress.empty() ? "none" : compress));
    f.Map("wrapped_key", d.wrapped_key, kIfSet);
    // A directory that is loaded from the dump is a copy, and does not own a shared data store.
    f.Map("store_generation", d.store_generation, kIfSet);
    if (d.store_generation != 0) f.Map("directory_id", d.directory_id);
  }
  f.Map("data", d.url.data, kIfSet);
  f.Map("s3_endpoint", d.url.s3_endpoint, kIfSet);
  f.Map("s3_region", d.url.s3_region, kIfSet);
  f.Map("s3_style", d.url.s3_style, kIfSet);
  f.Map("s3_ca", d.url.s3_ca, kIfSet);
  f.Map("s3_sse", d.url.s3_sse, kIfSet);
  f.Map("s3_storage_class", d.url.s3_storage_class, kIfSet);
  std::string image = Base64Encode(original.image.SerializeAsString());
  f.Map("image", image, kIfSet);
  f.Require("image", original.image.ParseFromString(Base64Decode(image).value_or("")));
  return f.status();
}

Status ReadDumpRecords(std::istream& in, const fs::RecordSink& sink) {
  std::string line;
  for (uint64_t pairs = 0;; ++pairs) {
    const auto wrong = [&](const std::string& what) {
      return Status(Code::kInvalid, fmt::format("line {}: {}", pairs + 2, what));
    };
    if (!std::getline(in, line)) return wrong("the dump is truncated: its end line is missing");
    Json j = ParseJson<Json>(line);
    if (j.is_object() && j["kind"] == "end") {
      if (j["pairs"] == pairs) return {};
      return wrong("the dump is incomplete: the number of records does not match its end line");
    }
    const auto pair = PairFromObject(j);
    if (!pair) return wrong(pair.error().message());
    RETURN_IF_ERROR(sink(pair->key, pair->value));
  }
}

}  // namespace

std::string PairToJson(std::string_view key, std::string_view value) {
  meta::ParsedKey parsed;
  const bool well_formed = meta::ParseKey(key, &parsed);
  const auto* known = std::ranges::find(kKinds, parsed.kind, &KindName::kind);
  if (well_formed && known != std::end(kKinds)) {
    Json j{{"kind", known->name}};
    Fields f(j, Fields::kWrite);
    MapKey(f, parsed);
    MapValue(f, parsed, std::string(value));
    const auto back = PairFromObject(j);
    if (back && back->key == key && back->value == value) return j.dump();
  }
  return Json{{"kind", "raw"}, {"key_base64", Base64Encode(key)}, {"value_base64", Base64Encode(value)}}
      .dump();
}

Result<Pair> PairFromJson(std::string_view line) {
  Json j = ParseJson<Json>(line);
  return PairFromObject(j);
}

Status WriteDump(const kv::View& view, FsId fs, Original header, std::ostream& out) {
  std::string encoded;
  if (const auto super = view.Get(meta::SuperBlockKey(fs), &encoded).ok() ? meta::DecodeSuperBlock(encoded)
                                                                          : Fail(Code::kNotFound)) {
    fs::DescribeImage(*super, &header.image);
    RETURN_IF_ERROR(metaserver::ForEachPartition(view, [&](FsId owner, PartitionId partition) {
      if (owner == fs) header.image.set_partitions(partition.value + 1);
      return true;
    }));
  } else {
    header.image.Clear();
  }
  Json first;
  Fields f(first, Fields::kWrite);
  ASSIGN_OR_RETURN(const std::string source,
                   view.FirstKey(meta::KindPrefix(fs, PartitionId(0), KeyKind::kSource)));
  RETURN_IF_ERROR(MapHeader(f, header, source.empty() ? kDumpVersion : kDumpVersionWithImports));
  out << first.dump() << '\n';
  uint64_t pairs = 0;
  bool has_forks = false;
  RETURN_IF_ERROR(view.Scan("", "", [&](std::string_view key, std::string_view value) {
    if (meta::KindOfKey(key) == meta::KeyKind::kHold) return has_forks = true;
    ++pairs;
    return static_cast<bool>(out << PairToJson(key, value) << '\n');
  }));
  if (has_forks)
    LogWarning("the dump omits the forks, which a takeover would destroy; move them with backups instead");
  out << Json{{"kind", "end"}, {"pairs", pairs}}.dump() << '\n';
  return out.flush() ? Status() : FromErrno(errno != 0 ? errno : EIO, "write the dump");
}

Status Dump(Disk& disk, const std::string& path, std::ostream& out,
            const std::function<Status()>& while_locked) {
  ASSIGN_OR_RETURN(auto dir, fs::FsDir::Open(disk, path, fs::FsDir::Create::kNo, {}, {.command = "dump"},
                                             /*read_only=*/true));
  ASSIGN_OR_RETURN(auto store, OfflineStore::Open(disk, *dir, {}));
  if (fs::WarnIfUploadsPending(disk, *dir) && while_locked)
    return {Code::kBusy, "mount the file system with its --cache-dir, and unmount it, to finish its uploads"};
  if (while_locked && !dir->CopyId().empty() && dir->description().url.in_s3())
    return {Code::kNotPermitted,
            "this directory is a copy, and does not own the data store; see 'curvefs help takeover'"};
  Original header{.description = dir->description(), .standalone_dump = true};
  fs::DescribeImage(header.description, &header.image);
  ASSIGN_OR_RETURN(const bool has_recovery_key, disk.Exists(path + fs::kRecoveryKeyFile));
  header.image.set_require_token(has_recovery_key);
  RETURN_IF_ERROR(WriteDump(store->view(), FsId(1), std::move(header), out));
  const Status used = while_locked ? while_locked() : Status();
  RETURN_IF_ERROR(dir->MarkClean());
  return used;
}

Result<Original> OpenDump(std::istream& in) {
  std::string line;
  if (!std::getline(in, line)) return Fail(Code::kInvalid, "the dump is empty");
  Json first = ParseJson<Json>(line);
  if (!first.contains("curvefs_dump")) return Fail(Code::kInvalid, "line 1: not the header of a dump");
  Original original{.records = [&in](const fs::RecordSink& sink) { return ReadDumpRecords(in, sink); }};
  Fields f(first, Fields::kRead);
  RETURN_IF_ERROR(MapHeader(f, original));
  if (original.image.chunk_size() != 0) {
    original.description.chunk_size = original.image.chunk_size();
    original.description.block_size = original.image.block_size();
  }
  return original;
}

}  // namespace curvefs::tools
