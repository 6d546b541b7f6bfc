#include "client/commands/buckets/export_target.h"

#include <absl/strings/str_split.h>

#include "common/base/format.h"
#include "common/base/hash.h"

namespace curvefs::fs {
namespace {

namespace cloud = store::cloud;

constexpr char kStampName[] = "curvefs";

// Some stores reject every conditional request in one of these ways.
bool MayBeCondition(const Status& s) {
  return s.code() == Code::kExists || s.code() == Code::kNotFound || s.code() == Code::kNotSupported;
}

}  // namespace

Result<cloud::ObjectInfo> ExportTarget::Describe(const std::string& key) const {
  auto info = bucket_.client->Describe(bucket_.location.Key(key), kStampName);
  if (info && info->version.empty())
    return Fail(Code::kNotSupported, "the store reports no ETag for the object");
  return !info && info.error().code() == Code::kNotFound ? cloud::ObjectInfo() : info;
}

std::string ExportTarget::StampPrefix(const std::string& key) const {
  return fmt::format("{:x}", Xxh3(id_ + key));
}

// Programs such as s3fs preserve the metadata when they change the data, so the stamp alone proves nothing.
Result<std::optional<ManifestEntry>> ExportTarget::Recognize(const std::string& key,
                                                             const cloud::ObjectInfo& info) const {
  const std::vector<std::string> stamp = absl::StrSplit(info.metadata, '-');
  if (stamp.size() != 3 || stamp[0] != StampPrefix(key)) return std::nullopt;
  const ManifestEntry entry{.change = stamp[2], .md5 = stamp[1], .version = info.version};
  if (info.version == entry.md5) return entry;
  cloud::Hasher md5 = cloud::Hasher::Md5();
  RETURN_IF_ERROR(
      ReadWholeObject(*bucket_.client, bucket_.location.Key(key), info, [&](const BufferSlice& piece) {
        md5.Add({piece});
        return Status();
      }));
  return HexEncode(md5.Finish()) == entry.md5 ? std::optional(entry) : std::nullopt;
}

// rclone reads the mode as an octal number, and so does s3fs if it has a leading zero.
cloud::Fields ExportTarget::MetadataOf(const ManifestEntry& entry) const {
  if (entry.mode == 0) return {};
  constexpr int64_t kSecond = 1'000'000'000;
  const int64_t ns = entry.mtime.ns;
  return {{"mode", fmt::format("0{:o}", entry.mode)},
          {"uid", std::to_string(entry.uid)},
          {"gid", std::to_string(entry.gid)},
          {"mtime", bucket_.location.provider != cloud::Provider::kS3
                        ? JsonTime(entry.mtime)
                        : fmt::format("{}{}.{:09}", ns < 0 ? "-" : "", std::abs(ns / kSecond),
                                      std::abs(ns % kSecond))}};
}

Status ExportTarget::CheckVersion(const std::string& key, const std::string& expected) const {
  ASSIGN_OR_RETURN(const cloud::ObjectInfo now, Describe(key));
  return now.version == expected ? Code::kOk : Code::kExists;
}

Status ExportTarget::Write(const std::string& key, const std::string& expected,
                           const cloud::UploadSource& read, ManifestEntry* entry) const {
  cloud::Hasher hasher = cloud::Hasher::Md5();
  BufferList part;
  for (uint64_t at = 0; at < entry->size; at += cloud::kUploadPartBytes) {
    ASSIGN_OR_RETURN(part, read(at, std::min(cloud::kUploadPartBytes, entry->size - at)));
    hasher.Add(part);
  }
  const std::string md5 = hasher.Finish();
  entry->md5 = HexEncode(md5);
  const std::string stamp = fmt::format("{}-{}-{}", StampPrefix(key), entry->md5, entry->change);
  cloud::ObjectProperties properties{entry->size, Base64Encode(md5), MetadataOf(*entry)};
  properties.metadata.emplace_back(kStampName, stamp);
  const auto source = [&](uint64_t offset, uint64_t n) -> Result<BufferList> {
    if (entry->size <= cloud::kUploadPartBytes) return part;
    // The store may ignore the condition, and much time has passed since the caller's check.
    if (offset + n == entry->size) RETURN_IF_ERROR(CheckVersion(key, expected));
    return read(offset, n);
  };
  auto version = bucket_.client->Upload(bucket_.location.Key(key), properties, expected, source);
  if (!version && MayBeCondition(version.error()) && CheckVersion(key, expected).ok())
    version = bucket_.client->Upload(bucket_.location.Key(key), properties, std::nullopt, source);
  entry->version = version.value_or("");
  if (!entry->version.empty()) return {};
  if (!version && version.error().code() == Code::kUnavailable) return version.error();
  // An attempt whose reply was lost makes its retry fail.
  ASSIGN_OR_RETURN(const cloud::ObjectInfo now, Describe(key));
  ASSIGN_OR_RETURN(const auto written, now.metadata == stamp ? Recognize(key, now) : std::nullopt);
  entry->version = now.version;
  return written ? Status() : version || now.version != expected ? Status(Code::kExists) : version.error();
}

Status ExportTarget::Delete(const std::string& key, const std::string& expected) const {
  const Status s = bucket_.client->Delete(bucket_.location.Key(key), expected);
  if (!MayBeCondition(s)) return s;
  ASSIGN_OR_RETURN(const cloud::ObjectInfo now, Describe(key));
  if (now.version.empty()) return {};
  return now.version == expected ? bucket_.client->Delete(bucket_.location.Key(key)) : Code::kExists;
}

}  // namespace curvefs::fs
