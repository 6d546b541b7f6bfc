#include "client/commands/buckets/manifest.h"

#include "common/base/format.h"
#include "common/base/printable.h"
#include "meta/model/ops/create.h"
#include "store/cloud/json_fields.h"

namespace curvefs::fs {
namespace {

namespace cloud = store::cloud;

constexpr int kManifestFormat = 1;
constexpr size_t kMaxManifestLine = 1 << 20, kMaxManifestKey = 1'024;

template <typename T>
T JsonNumber(const nlohmann::json& line, const char* name) {
  const nlohmann::json& field = cloud::JsonField(line, name);
  return field.is_number_integer() ? field.get<T>() : T();
}

Status ParseManifestEntry(const nlohmann::json& line, Manifest* manifest) {
  const std::string key = cloud::JsonText(line, "key");
  ManifestEntry entry{.name = UriDecode(cloud::JsonText(line, "name")),
                      .mode = JsonNumber<uint16_t>(line, "mode"),
                      .uid = JsonNumber<uint32_t>(line, "uid"),
                      .gid = JsonNumber<uint32_t>(line, "gid"),
                      .rdev = JsonNumber<uint32_t>(line, "rdev"),
                      .mtime = {JsonNumber<int64_t>(line, "mtime_ns")},
                      .symlink = UriDecode(cloud::JsonText(line, "target")),
                      .size = JsonNumber<uint64_t>(line, "size"),
                      .change = cloud::JsonText(line, "change"),
                      .md5 = cloud::JsonText(line, "md5"),
                      .version = cloud::JsonText(line, "version"),
                      .inode = JsonNumber<uint64_t>(line, "inode")};
  bool decoded = true;
  if (const nlohmann::json& xattrs = cloud::JsonField(line, "xattrs"); xattrs.is_object()) {
    for (const auto& item : xattrs.items()) {
      const auto value =
          item.value().is_string() ? Base64Decode(item.value().get<std::string>()) : Fail(Code::kCorrupt);
      decoded &= value.has_value();
      entry.xattrs[UriDecode(item.key())] = value.value_or("");
    }
  }
  const meta::CreateOp create{
      .mode = entry.mode, .uid = entry.uid, .gid = entry.gid, .symlink = entry.symlink};
  if (!decoded || !meta::CheckCreateRequest(create).ok() ||
      S_ISDIR(entry.mode) != (key.empty() || key.ends_with('/')) || key.size() > kMaxManifestKey ||
      (!entry.name.empty() && !meta::CheckName(entry.name).ok()))
    return {Code::kCorrupt, fmt::format("line {} is invalid", manifest->entries.size() + 2)};
  manifest->entries.emplace_hint(manifest->entries.end(), key, std::move(entry));
  return {};
}

Status ParseManifest(cloud::Client& client, const std::string& key, const cloud::ObjectInfo& info,
                     Manifest* manifest) {
  std::optional<uint64_t> entries;
  const auto parse = [&](const nlohmann::json& line) -> Status {
    if (entries) return ParseManifestEntry(line, manifest);
    if (JsonNumber<int>(line, "curvefs_export") > kManifestFormat)
      return {Code::kUnsupportedVersion, "a newer version of CurveFS has written it"};
    manifest->id = cloud::JsonText(line, "id");
    manifest->fs = cloud::JsonText(line, "fs");
    manifest->path = UriDecode(cloud::JsonText(line, "path"));
    manifest->inode = JsonNumber<uint64_t>(line, "inode");
    manifest->snapshot = JsonNumber<uint32_t>(line, "snapshot");
    manifest->taken.ns = JsonNumber<int64_t>(line, "taken_ns");
    entries = JsonNumber<uint64_t>(line, "entries");
    return manifest->id.empty() ? Status(Code::kCorrupt, "it has no header") : Status();
  };
  std::string text;
  RETURN_IF_ERROR(ReadWholeObject(client, key, info, [&](const BufferSlice& piece) -> Status {
    text.append(piece.view());
    size_t begin = 0;
    for (size_t end; (end = text.find('\n', begin)) != text.npos; begin = end + 1)
      RETURN_IF_ERROR(parse(ParseJson(std::string_view(text).substr(begin, end - begin))));
    return text.erase(0, begin).size() > kMaxManifestLine ? Status(Code::kCorrupt, "a line is too long")
                                                          : Status();
  }));
  return entries == manifest->entries.size() ? Status() : Status(Code::kCorrupt, "it is incomplete");
}

}  // namespace

std::string Manifest::Encode() const {
  std::string text;
  const auto add = [&text](const nlohmann::json& line) {
    text.append(line.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace)).push_back('\n');
  };
  const auto encode = [](const std::string& bytes) { return cloud::UriEncode(bytes, /*keep_slash=*/true); };
  add({{"curvefs_export", kManifestFormat},
       {"id", id},
       {"fs", fs},
       {"path", encode(path)},
       {"inode", inode},
       {"snapshot", snapshot},
       {"taken_ns", taken.ns},
       {"began", JsonTime(began)},
       {"entries", entries.size()}});
  for (const auto& [key, e] : entries) {
    nlohmann::json line{
        {"key", key}, {"mode", e.mode}, {"uid", e.uid}, {"gid", e.gid}, {"mtime_ns", e.mtime.ns}};
    if (!e.name.empty()) line["name"] = encode(e.name);
    if (!e.symlink.empty()) line["target"] = encode(e.symlink);
    if (e.rdev != 0) line["rdev"] = e.rdev;
    if (e.inode != 0) line["inode"] = e.inode;
    for (const auto& [name, value] : e.xattrs) line["xattrs"][encode(name)] = Base64Encode(value);
    if (e.has_object())
      line.update({{"size", e.size}, {"change", e.change}, {"md5", e.md5}, {"version", e.version}});
    add(line);
  }
  return text;
}

Result<Manifest> LoadManifest(cloud::Client& client, const cloud::Location& location) {
  Manifest manifest;
  for (const auto& [key, version] : {std::pair(kCheckpointKey, &manifest.checkpoint_version),
                                     std::pair(kManifestKey, &manifest.manifest_version)}) {
    const auto info = client.Describe(location.Key(key), "");
    if (!info && info.error().code() == Code::kNotFound) continue;
    if (!info) return Fail(info.error());
    *version = info->version;
    const Status s =
        manifest.id.empty() ? ParseManifest(client, location.Key(key), *info, &manifest) : Status();
    if (!s.ok()) {
      return Fail(s.code() == Code::kNotFound ? Code::kBusy : s.code(),
                  fmt::format("cannot read {}/{}: {}", location.ToString(), key, s.message()));
    }
  }
  if (manifest.id.empty()) return Fail(Code::kNotFound);
  return manifest;
}

Status ReadWholeObject(cloud::Client& client, const std::string& key, const cloud::ObjectInfo& info,
                       const std::function<Status(const BufferSlice&)>& sink) {
  for (uint64_t at = 0; at < info.bytes; at += cloud::kUploadPartBytes) {
    const auto buffer = Buffer::Make(std::min(cloud::kUploadPartBytes, info.bytes - at));
    cloud::RangeRead read{.key = key,
                          .offset = at,
                          .bytes = buffer->size(),
                          .into = {{buffer->data(), buffer->size()}},
                          .if_version = info.version};
    RETURN_IF_ERROR(client.Read({&read, 1}));
    RETURN_IF_ERROR(sink({buffer, 0, read.received}));
  }
  return {};
}

}  // namespace curvefs::fs
