#include "client/features/backup/archive.h"

#include <openssl/hmac.h>
#include <openssl/sha.h>
#include <zstd.h>

#include <algorithm>
#include <ctime>
#include <map>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/limits.h"
#include "common/net/recovery_key.h"
#include "common/net/token.h"
#include "meta/model/keys.h"

namespace curvefs::fs {
namespace {

constexpr uint32_t kNewestBackupFormat = 4;
// Version 0.1.0 deletes the backups below an id. The objects of the later format are above all such ids.
constexpr uint64_t kFirstArchiveObjectId = store::kFirstBackupObjectId + (uint64_t{1} << 48);
constexpr uint32_t kDeletedValue = UINT32_MAX;  // In place of the size of a value.

// A part fits into an object even if it does not compress.
constexpr size_t kBackupPartBytes = 2 << 20, kBackupBufferBytes = 256 << 10;
constexpr size_t kMaxBackupPartBytes = kBackupPartBytes + kMaxKey + kMaxValue + 8;
static_assert(ZSTD_COMPRESSBOUND(kMaxBackupPartBytes) + Gcm::kTagBytes < kMaxObjectData);

store::ObjectName WithIndex(store::ObjectName name, int index) {
  name.block = static_cast<uint32_t>(index);
  return name;
}

// Returns the secret that authenticates the manifest, or an empty string.
std::string ManifestSecret(const proto::BackupManifest& manifest, const BackupKeys& keys) {
  if (!keys.recovery.empty() || manifest.format() <= kLastCompleteFormat) return keys.recovery;
  return keys.data ? DeriveBackupKey(*keys.data) : keys.derived;
}

std::optional<Gcm> CipherOf(const proto::BackupManifest& manifest, const BackupKeys& keys) {
  std::string secret = ManifestSecret(manifest, keys);
  if (manifest.format() <= kLastCompleteFormat && keys.data) secret.insert(0, keys.data->view());
  if (secret.empty()) return std::nullopt;
  std::array<unsigned char, DataKey::kBytes> bytes;
  std::ranges::copy(net::TokenHash(secret + manifest.salt()), bytes.begin());
  return Gcm(DataKey(bytes));
}

// A recovery key does not depend on the data key, so a forged wrapped key is never used.
std::string ManifestTag(proto::BackupManifest manifest, const std::string& secret) {
  manifest.clear_tag();
  const std::string bytes = manifest.SerializeAsString();
  const std::string key = net::TokenHash("manifest key of " + secret);
  std::string tag(SHA256_DIGEST_LENGTH, '\0');
  CURVEFS_CHECK(HMAC(EVP_sha256(), key.data(), static_cast<int>(key.size()),
                     reinterpret_cast<const unsigned char*>(bytes.data()), bytes.size(),
                     reinterpret_cast<unsigned char*>(tag.data()), nullptr) != nullptr);
  return tag;
}

// The nonce marks the last part, so that an encrypted archive cannot be truncated.
uint64_t PartNonce(int number, bool last) {
  return 2 * static_cast<uint64_t>(number) + last;
}

Result<uint32_t> PutDurably(store::ObjectStore& store, const store::ObjectName& name,
                            std::string_view bytes) {
  ASSIGN_OR_RETURN(const uint32_t digest, store.Put(name, BufferList{BufferSlice::CopyOf(bytes)}));
  RETURN_IF_ERROR(store.Sync({&name, 1}));
  return digest;
}

}  // namespace

std::string DeriveBackupKey(const DataKey& data) {
  return net::TokenHash("backup key of " + std::string(data.view()));
}

uint64_t BackupIdAt(Timestamp time) {
  const time_t seconds = time.sec();
  tm parts{};
  char text[32];
  std::strftime(text, sizeof text, "%Y%m%d%H%M%S", ::gmtime_r(&seconds, &parts));
  return std::strtoull(text, nullptr, 10);
}

Timestamp TimeOfBackup(uint64_t id) {
  constexpr uint64_t kMaxYear = 2200;  // A Timestamp ends soon after.
  tm parts{};
  for (int* field : {&parts.tm_sec, &parts.tm_min, &parts.tm_hour, &parts.tm_mday, &parts.tm_mon})
    *field = static_cast<int>(std::exchange(id, id / 100) % 100);
  parts.tm_mon -= 1;
  parts.tm_year = static_cast<int>(std::clamp<uint64_t>(id, 1971, kMaxYear)) - 1900;
  return {::timegm(&parts) * 1'000'000'000};
}

// ---- Reading

Result<std::vector<Archive>> ListArchives(store::ObjectStore& store) {
  std::map<std::pair<uint64_t, store::ObjectName>, Archive> found;
  RETURN_IF_ERROR(store.List(ObjectId(store::kFirstBackupObjectId), [&](const store::ObjectName& name) {
    const uint64_t object = name.object_id.value;
    const uint64_t id =
        object - (object >= kFirstArchiveObjectId ? kFirstArchiveObjectId : store::kFirstBackupObjectId);
    Archive& archive = found[{id, WithIndex(name, 0)}];
    archive.id = id;
    archive.base_id = name.inode.value;
    archive.objects.push_back(name);
    return true;
  }));
  std::vector<Archive> archives;
  for (auto& [key, archive] : found) {
    std::ranges::sort(archive.objects, {}, &store::ObjectName::block);
    archives.push_back(std::move(archive));
  }
  return archives;
}

std::vector<const Archive*> FindChain(std::span<const Archive> all, uint64_t id) {
  struct Step {
    const Archive* archive = nullptr;
    size_t length = 0;
  };
  std::map<uint64_t, Step> best{{0, {}}};
  for (const Archive& archive : all) {
    const auto base = best.find(archive.base_id);
    if (!archive.has_manifest() || archive.base_id >= archive.id || base == best.end()) continue;
    Step& step = best[archive.id];
    if (step.archive == nullptr || base->second.length + 1 < step.length)
      step = {&archive, base->second.length + 1};
  }
  std::vector<const Archive*> chain;
  for (; id != 0 && best.contains(id); id = chain.back()->base_id) chain.push_back(best[id].archive);
  std::ranges::reverse(chain);
  return chain;
}

Status DeleteArchive(store::ObjectStore& store, const Archive& archive) {
  RETURN_IF_ERROR(store.Delete(archive.objects.front()));
  return store.DeleteMany(archive.objects);
}

Result<proto::BackupManifest> ReadManifest(store::ObjectStore& store, const Archive& archive) {
  if (!archive.has_manifest()) return Fail(Code::kNotFound, "it is in progress or was interrupted");
  const store::ObjectName& name = archive.objects.front();
  ASSIGN_OR_RETURN(const store::ObjectStat stat, store.Stat(name));
  std::string bytes(stat.size, '\0');
  RETURN_IF_ERROR(store.Read(name, stat.digest, 0, bytes.data(), bytes.size()));
  proto::BackupManifest manifest;
  if (!manifest.ParseFromString(bytes) || manifest.part_digest().empty())
    return Fail(Code::kCorrupt, "its manifest is malformed");
  if (manifest.format() == 0 || manifest.format() > kNewestBackupFormat)
    return Fail(Code::kUnsupportedVersion, "a newer version of curvefs has written it");
  if (manifest.id() != archive.id || manifest.base_id() != archive.base_id)
    return Fail(Code::kCorrupt, "its manifest is that of another backup");
  if (manifest.plain_parts() > static_cast<uint32_t>(manifest.part_digest_size()))
    return Fail(Code::kCorrupt, "its manifest is malformed");
  return manifest;
}

Status AuthenticateBackup(const proto::BackupManifest& manifest, const BackupKeys& keys) {
  if (keys.recovery.empty() && manifest.recovery_key_id() != 0) {
    return {Code::kAccessDenied,
            "the backup needs the recovery key, which only a mount with an unrestricted token has"};
  }
  if (!keys.recovery.empty() && manifest.recovery_key_id() == 0)
    return {Code::kCorrupt, "it has no recovery key, so it is forged or from before tokens were required"};
  if (manifest.recovery_key_id() != net::RecoveryKeyId(keys.recovery))
    return {Code::kCorrupt, "it was created with another recovery key"};
  // Comparing hashes keeps the timing from revealing the correct tag.
  const std::string secret = ManifestSecret(manifest, keys);
  if (secret.empty() || net::TokenHash(manifest.tag()) == net::TokenHash(ManifestTag(manifest, secret)))
    return {};
  return {Code::kCorrupt, "its manifest is forged or has been modified"};
}

Status ReadPart(store::ObjectStore& store, const Archive& archive, const proto::BackupManifest& manifest,
                const BackupKeys& keys, int index, const ChangeSink& sink) {
  const int number = index + 1, parts = manifest.part_digest_size();
  const auto damaged = [&](std::string_view why) {
    return Status(Code::kCorrupt, fmt::format("part {} of {} {}", number, parts, why));
  };
  const store::ObjectName name = WithIndex(archive.objects.front(), number);
  // A directory store can still read a deleted file that it has open.
  if (!std::ranges::binary_search(archive.objects, name.block, {}, &store::ObjectName::block))
    return damaged("is missing");
  const auto read = store.ReadWhole(name, manifest.part_digest(index));
  if (!read && read.error().code() == Code::kNotFound) return damaged("is missing");
  if (!read)
    return read.error().code() == Code::kCorrupt ? damaged("is damaged: " + read.error().message())
                                                 : read.error();
  std::string_view bytes((*read)->data(), (*read)->size());
  std::string opened;
  if (const std::optional<Gcm> cipher = CipherOf(manifest, keys)) {
    opened.resize(bytes.size() - std::min(bytes.size(), Gcm::kTagBytes));
    if (opened.empty() ||
        !cipher->Open(PartNonce(number, number == parts), manifest.image(), bytes, opened.data()))
      return damaged("has been modified or is encrypted with another key");
    bytes = opened;
  }
  std::string part(
      std::min<uint64_t>(ZSTD_getFrameContentSize(bytes.data(), bytes.size()), kMaxBackupPartBytes), '\0');
  const size_t size = ZSTD_decompress(part.data(), part.size(), bytes.data(), bytes.size());
  if (ZSTD_isError(size)) return damaged("cannot be decompressed");
  for (ByteReader reader({part.data(), size}); reader.remaining() > 0;) {
    const auto key_size = reader.Le<uint16_t>();
    const auto value_size = reader.Le<uint32_t>();
    const bool deleted = value_size == kDeletedValue && manifest.format() > kLastCompleteFormat &&
                         index >= static_cast<int>(manifest.plain_parts());
    const std::string_view key = reader.Bytes(key_size), value = reader.Bytes(deleted ? 0 : value_size);
    if (!reader.ok() || key_size < meta::kKeyHeader || key_size > kMaxKey || value.size() > kMaxValue)
      return damaged("has a malformed record");
    RETURN_IF_ERROR(sink(key, deleted ? std::nullopt : std::optional(value)));
  }
  return {};
}

// ---- Writing

Status ArchiveWriter::Buffer::Add(std::string_view key, std::optional<std::string_view> value) {
  PutLe(&bytes_, static_cast<uint16_t>(key.size()));
  PutLe(&bytes_, value ? static_cast<uint32_t>(value->size()) : kDeletedValue);
  bytes_.append(key).append(value.value_or(""));
  ++records_;
  return bytes_.size() >= kBackupBufferBytes ? Flush() : Status();
}

Status ArchiveWriter::Buffer::Flush() {
  const Status s = writer_.Append(bytes_, std::exchange(records_, 0), Split::kIfFull);
  bytes_.clear();
  return s;
}

ArchiveWriter::ArchiveWriter(store::ObjectStore& store, const BackupKeys& keys,
                             proto::BackupManifest manifest, store::ObjectName name,
                             const BackupProgress& progress)
    : store_(store),
      keys_(keys),
      name_(std::move(name)),
      image_(manifest.image()),
      cipher_(CipherOf(manifest, keys)),
      progress_(progress),
      manifest_(std::move(manifest)) {}

Result<std::unique_ptr<ArchiveWriter>> ArchiveWriter::Create(store::ObjectStore& store,
                                                             const BackupKeys& keys,
                                                             proto::BackupManifest manifest, FsId object_fs,
                                                             const BackupProgress& progress) {
  ASSIGN_OR_RETURN(const DataKey salt, DataKey::Random());
  manifest.set_salt(std::string(salt.view()));
  manifest.set_recovery_key_id(net::RecoveryKeyId(keys.recovery));
  store::ObjectName name{.object_id = ObjectId(store::kFirstBackupObjectId + manifest.id()), .fs = object_fs};
  if (manifest.format() > kLastCompleteFormat) {
    name.object_id = ObjectId(kFirstArchiveObjectId + manifest.id());
    name.inode = InodeId(manifest.base_id());
    // Two attempts at the same archive must not share names.
    name.compaction = static_cast<uint32_t>(GetBe(manifest.salt().data(), 3));
  }
  return std::unique_ptr<ArchiveWriter>(new ArchiveWriter(store, keys, std::move(manifest), name, progress));
}

Status ArchiveWriter::Append(std::string_view next, uint64_t records, Split split) {
  std::string part;
  int number;
  {
    const MutexLock lock(mu_);
    manifest_.set_records(manifest_.records() + records);
    RETURN_IF_ERROR(progress_(manifest_.records()));
    const bool ends =
        split == Split::kLast ||
        (!part_.empty() && (split == Split::kNow || part_.size() + next.size() > kBackupPartBytes));
    if (ends) part.swap(part_);
    part_.append(next);
    if (!ends) return {};
    manifest_.add_part_digest(0);
    number = manifest_.part_digest_size();
  }
  std::string bytes(ZSTD_compressBound(part.size()), '\0');
  const size_t size = ZSTD_compress(bytes.data(), bytes.size(), part.data(), part.size(), /*level=*/1);
  if (ZSTD_isError(size)) return {Code::kNoMemory, "failed to compress a part of the backup"};
  bytes.resize(size);
  if (cipher_) {
    std::string sealed(size + Gcm::kTagBytes, '\0');
    cipher_->Seal(PartNonce(number, split == Split::kLast), image_, bytes, sealed.data());
    bytes = std::move(sealed);
  }
  ASSIGN_OR_RETURN(const uint32_t digest, PutDurably(store_, WithIndex(name_, number), bytes));
  const MutexLock lock(mu_);
  manifest_.set_part_digest(number - 1, digest);
  manifest_.set_stored_bytes(manifest_.stored_bytes() + bytes.size());
  return {};
}

Status ArchiveWriter::EndPlainParts() {
  RETURN_IF_ERROR(Append("", 0, Split::kNow));
  const MutexLock lock(mu_);
  manifest_.set_plain_parts(static_cast<uint32_t>(manifest_.part_digest_size()));
  return {};
}

Status ArchiveWriter::EndParts() {
  return Append("", 0, Split::kLast);
}

Result<proto::BackupManifest> ArchiveWriter::Publish(uint64_t inodes) {
  proto::BackupManifest manifest;
  {
    const MutexLock lock(mu_);
    manifest = manifest_;
  }
  manifest.set_inodes(inodes);
  if (const std::string secret = ManifestSecret(manifest, keys_); !secret.empty())
    manifest.set_tag(ManifestTag(manifest, secret));
  RETURN_IF_ERROR(StatusOnly(PutDurably(store_, name_, manifest.SerializeAsString())));
  return manifest;
}

}  // namespace curvefs::fs
