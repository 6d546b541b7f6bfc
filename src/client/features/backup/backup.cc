#include "client/features/backup/backup.h"

#include <openssl/hmac.h>
#include <openssl/sha.h>
#include <zstd.h>

#include <algorithm>
#include <ctime>
#include <map>
#include <unordered_set>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/net/recovery_key.h"
#include "common/net/token.h"
#include "meta/kv/scratch_memory.h"
#include "meta/model/delegation.h"
#include "meta/model/snapshots.h"

namespace curvefs::fs {
namespace {

constexpr uint32_t kBackupFormat = 1, kBackupFormatWithRecoveryKey = 2, kBackupFormatWithImports = 3;
// A mount that cannot delete lets this many expired backups wait for a client that can. Beyond that it
// releases their snapshots, because the catalog is limited.
constexpr uint32_t kMaxUndeletedBackups = 100;
// A part ends with the first record beyond this size, so it fits into an object even if it does not compress.
constexpr size_t kBackupPartBytes = 2 << 20;
constexpr size_t kMaxBackupPartBytes = kBackupPartBytes + kMaxKey + kMaxValue + 8;
static_assert(ZSTD_COMPRESSBOUND(kMaxBackupPartBytes) + Gcm::kTagBytes < kMaxObjectData);

// Index 0 is the manifest, and the parts follow.
store::ObjectName BackupObjectName(uint64_t backup, size_t index, FsId fs) {
  return {.object_id = ObjectId(store::kFirstBackupObjectId + backup),
          .block = static_cast<uint32_t>(index),
          .fs = fs};
}

uint64_t BackupIdAt(Timestamp time) {
  const time_t seconds = time.sec();
  tm parts{};
  char text[32];
  std::strftime(text, sizeof text, "%Y%m%d%H%M%S", ::gmtime_r(&seconds, &parts));
  return std::strtoull(text, nullptr, 10);
}

std::optional<Gcm> CipherOf(const proto::BackupManifest& manifest, const BackupKeys& keys) {
  if (!keys.data && keys.recovery.empty()) return std::nullopt;
  const std::string data_key(keys.data ? keys.data->view() : "");
  std::array<unsigned char, DataKey::kBytes> bytes;
  std::ranges::copy(net::TokenHash(data_key + keys.recovery + manifest.salt()), bytes.begin());
  return Gcm(DataKey(bytes));
}

// The data key is left out, so that a forged wrapped key is never used.
std::string ManifestTag(proto::BackupManifest manifest, const std::string& recovery_key) {
  manifest.clear_tag();
  const std::string bytes = manifest.SerializeAsString();
  const std::string key = net::TokenHash("manifest key of " + recovery_key);
  std::string tag(SHA256_DIGEST_LENGTH, '\0');
  CURVEFS_CHECK(HMAC(EVP_sha256(), key.data(), static_cast<int>(key.size()),
                     reinterpret_cast<const unsigned char*>(bytes.data()), bytes.size(),
                     reinterpret_cast<unsigned char*>(tag.data()), nullptr) != nullptr);
  return tag;
}

// The nonce marks the last part, so that an encrypted backup cannot be truncated.
uint64_t PartNonce(size_t index, bool last) {
  return 2 * index + last;
}

Result<uint32_t> PutDurably(store::ObjectStore& store, const store::ObjectName& name,
                            std::string_view bytes) {
  ASSIGN_OR_RETURN(const uint32_t digest, store.Put(name, BufferList{BufferSlice::CopyOf(bytes)}));
  RETURN_IF_ERROR(store.Sync({&name, 1}));
  return digest;
}

class BackupWriter {
 public:
  BackupWriter(const BackupSite& site, FsId fs, proto::BackupManifest* manifest)
      : store_(site.store), fs_(fs), manifest_(*manifest), cipher_(CipherOf(*manifest, site.keys)) {}

  Status Add(std::string_view key, std::string_view value) {
    if (part_.size() >= kBackupPartBytes) RETURN_IF_ERROR(WritePart(/*last=*/false));
    PutLe(&part_, static_cast<uint16_t>(key.size()));
    PutLe(&part_, static_cast<uint32_t>(value.size()));
    part_.append(key).append(value);
    manifest_.set_records(manifest_.records() + 1);
    manifest_.set_inodes(manifest_.inodes() + (meta::KindOfKey(key) == meta::KeyKind::kInode));
    return {};
  }

  Status Finish(const std::string& recovery_key) {
    RETURN_IF_ERROR(WritePart(/*last=*/true));
    if (!recovery_key.empty()) manifest_.set_tag(ManifestTag(manifest_, recovery_key));
    return {};
  }

 private:
  Status WritePart(bool last) {
    const size_t index = static_cast<size_t>(manifest_.part_digest_size()) + 1;
    std::string bytes(ZSTD_compressBound(part_.size()), '\0');
    const size_t size = ZSTD_compress(bytes.data(), bytes.size(), part_.data(), part_.size(), /*level=*/1);
    if (ZSTD_isError(size)) return {Code::kNoMemory, "failed to compress a part of the backup"};
    bytes.resize(size);
    if (cipher_) {
      std::string sealed(size + Gcm::kTagBytes, '\0');
      cipher_->Seal(PartNonce(index, last), manifest_.image(), bytes, sealed.data());
      bytes = std::move(sealed);
    }
    ASSIGN_OR_RETURN(const uint32_t digest,
                     PutDurably(store_, BackupObjectName(manifest_.id(), index, fs_), bytes));
    manifest_.add_part_digest(digest);
    manifest_.set_stored_bytes(manifest_.stored_bytes() + bytes.size());
    part_.clear();
    return {};
  }

  store::ObjectStore& store_;
  const FsId fs_;
  proto::BackupManifest& manifest_;
  const std::optional<Gcm> cipher_;
  std::string part_;
};

Status OvertakenError() {
  return {Code::kStale, "the backup took so long that a later one replaced it"};
}

// Stores the parts and fills in the manifest. Returns the name under which the manifest must be stored.
Result<store::ObjectName> WriteParts(const BackupSite& site, SnapshotId snapshot,
                                     const BackupProgress& progress, proto::BackupManifest* manifest) {
  ASSIGN_OR_RETURN(std::vector<PartitionId> partitions, site.client.ListPartitions());
  proto::FsImage image = site.image;
  RETURN_IF_ERROR(client::ForEachRecord(site.client, snapshot, PartitionId(0), meta::KeyKind::kSuperBlock,
                                        [&](std::string_view, std::string_view value) -> Status {
                                          ASSIGN_OR_RETURN(const meta::SuperBlock super,
                                                           meta::DecodeSuperBlock(value));
                                          DescribeImage(super, &image);
                                          return {};
                                        }));
  image.set_partitions(partitions.back().value + 1);
  ASSIGN_OR_RETURN(const DataKey salt, DataKey::Random());
  manifest->set_salt(std::string(salt.view()));
  manifest->set_image(image.SerializeAsString());
  BackupWriter writer(site, FsId(image.object_fs_id()), manifest);
  for (const PartitionId partition : partitions) {
    for (const meta::KeyKind kind : meta::kSnapshotKinds) {
      const Status s = client::ForEachRecord(site.client, snapshot, partition, kind,
                                             [&](std::string_view key, std::string_view value) -> Status {
                                               if (manifest->records() % 4096 == 0)
                                                 RETURN_IF_ERROR(progress(manifest->records()));
                                               return writer.Add(key, value);
                                             });
      // The partition is newer than the snapshot, or the snapshot has been deleted, which is checked below.
      if (s.code() == Code::kNotFound) break;
      RETURN_IF_ERROR(s);
    }
  }
  // Sources are never deleted, so the live ones include those of the snapshot.
  RETURN_IF_ERROR(client::ForEachRecord(site.client, SnapshotId(), PartitionId(0), meta::KeyKind::kSource,
                                        [&](std::string_view key, std::string_view value) {
                                          manifest->set_format(kBackupFormatWithImports);
                                          return writer.Add(key, value);
                                        }));
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(site.client));
  const auto entry = std::ranges::find(catalog.snapshot(), snapshot.value, &proto::Snapshot::id);
  if (entry == catalog.snapshot().end() || entry->state() != proto::Snapshot::READY)
    return Fail(OvertakenError());
  manifest->set_schedule(catalog.schedule().SerializeAsString());
  RETURN_IF_ERROR(writer.Finish(site.keys.recovery));
  return BackupObjectName(manifest->id(), 0, FsId(image.object_fs_id()));
}

// Returns false if a later backup is complete, because ExpireBackups may then be deleting this one.
bool MarkUploaded(proto::SnapshotCatalog& catalog, uint32_t snapshot) {
  auto& entries = *catalog.mutable_snapshot();
  const auto entry = std::ranges::find(entries, snapshot, &proto::Snapshot::id);
  const auto overtakes = [&](const proto::Snapshot& other) {
    return other.uploaded() && other.id() > snapshot && other.backup_id() > entry->backup_id();
  };
  if (entry == entries.end() || entry->state() != proto::Snapshot::READY ||
      std::ranges::any_of(entries, overtakes))
    return false;
  entry->set_uploaded(true);
  return true;
}

// Returns the objects of each backup, with the manifest first if there is one.
Result<std::map<uint64_t, std::vector<store::ObjectName>>> ListBackupObjects(store::ObjectStore& store) {
  std::map<uint64_t, std::vector<store::ObjectName>> backups;
  RETURN_IF_ERROR(store.List(ObjectId(store::kFirstBackupObjectId), [&](const store::ObjectName& name) {
    backups[name.object_id.value - store::kFirstBackupObjectId].push_back(name);
    return true;
  }));
  for (auto& [id, names] : backups) std::ranges::sort(names, {}, &store::ObjectName::block);
  return backups;
}

// A backup stops being restorable before its objects lose their protection.
Status DeleteBackups(const BackupSite& site, const std::function<bool(uint64_t id)>& which) {
  ASSIGN_OR_RETURN(const auto backups, ListBackupObjects(site.store));
  for (const auto& [id, names] : backups) {
    if (!which(id)) continue;
    RETURN_IF_ERROR(site.store.Delete(names.front()));
    RETURN_IF_ERROR(site.store.DeleteMany(names));
  }
  return client::MarkDeleted(site.client, [&](const proto::Snapshot& s) {
    return s.kind() == proto::Snapshot::BACKUP && which(s.backup_id());
  });
}

Result<proto::BackupManifest> ReadManifest(store::ObjectStore& store, const store::ObjectName& name) {
  if (name.block != 0) return Fail(Code::kNotFound, "it is in progress or was interrupted");
  ASSIGN_OR_RETURN(const store::ObjectStat stat, store.Stat(name));
  std::string bytes(stat.size, '\0');
  RETURN_IF_ERROR(store.Read(name, stat.digest, 0, bytes.data(), bytes.size()));
  proto::BackupManifest manifest;
  if (!manifest.ParseFromString(bytes) || manifest.part_digest().empty())
    return Fail(Code::kCorrupt, "its manifest is malformed");
  if (manifest.format() < kBackupFormat || manifest.format() > kBackupFormatWithImports)
    return Fail(Code::kUnsupportedVersion, "a newer version of curvefs has written it");
  if (manifest.id() != name.object_id.value - store::kFirstBackupObjectId)
    return Fail(Code::kCorrupt, "its manifest is that of another backup");
  return manifest;
}

// Returns the lowest id from `id` on that sorts after all backups in the store. After a restore, the catalog
// does not have all of them. An id that anyone with access to the store could have chosen does not count.
uint64_t IdAfterStoredBackups(const BackupSite& site, uint64_t id) {
  constexpr uint64_t kMaxBackupId = 9999'12'31'23'59'59;
  const auto backups = ListBackupObjects(site.store);
  if (!backups) return id;  // The keys of a mount need not allow this.
  for (const auto& [stored, names] : *backups) {
    if (stored < id || stored > kMaxBackupId) continue;
    const auto manifest = ReadManifest(site.store, names.front());
    if (manifest && (site.keys.recovery.empty() || AuthenticateBackup(*manifest, site.keys.recovery).ok()))
      id = stored + 1;
  }
  return id;
}

}  // namespace

void DescribeImage(const FsDescription& description, proto::FsImage* image) {
  image->set_uuid(description.uuid);
  image->set_name(description.name);
  image->set_compression(std::string(store::CompressionName(description.compress)));
  image->set_wrapped_key(description.wrapped_key);
  image->set_s3_sse(description.url.s3_sse);
  image->set_s3_storage_class(description.url.s3_storage_class);
}

void DescribeImage(const meta::SuperBlock& super, proto::FsImage* image) {
  image->set_object_fs_id(super.object_fs().value);
  image->set_hash_seed(super.hash_seed);
  image->set_chunk_size(super.chunk_size);
  image->set_block_size(super.block_size);
  image->set_capacity_bytes(super.capacity_bytes);
  image->set_capacity_inodes(super.capacity_inodes);
}

Result<proto::BackupManifest> CreateBackup(
    const BackupSite& site, const BackupProgress& progress,
    const std::function<Status(const proto::SnapshotCatalog&)>& precondition) {
  if (site.image.require_token() && site.keys.recovery.empty())
    return Fail(Code::kAccessDenied,
                "the MDS has not provided the recovery key that a backup needs; 'curvefs fs recovery-key "
                "show' reports the reason");
  proto::Snapshot entry;
  entry.set_recovery_key_id(net::RecoveryKeyId(site.keys.recovery));
  entry.set_kind(proto::Snapshot::BACKUP);
  Result<proto::Snapshot> snapshot = Fail(Code::kExists);
  // Restores and the expiry order backups by id, so it must grow even if a clock has been wrong.
  for (uint64_t id = IdAfterStoredBackups(site, BackupIdAt(site.client.Now()));
       !snapshot && snapshot.error().code() == Code::kExists;) {
    entry.set_backup_id(id);
    snapshot =
        client::CreateSnapshot(site.client, entry, [&](const proto::SnapshotCatalog& catalog) -> Status {
          if (precondition) RETURN_IF_ERROR(precondition(catalog));
          for (const proto::Snapshot& other : catalog.snapshot()) id = std::max(id, other.backup_id() + 1);
          return id == entry.backup_id() ? Code::kOk : Code::kExists;
        });
  }
  if (!snapshot) return Fail(snapshot.error());
  proto::BackupManifest manifest;
  manifest.set_format(site.keys.recovery.empty() ? kBackupFormat : kBackupFormatWithRecoveryKey);
  manifest.set_recovery_key_id(entry.recovery_key_id());
  manifest.set_id(entry.backup_id());
  manifest.set_created_ns(snapshot->created_ns());
  const auto is_this = [&](uint64_t id) { return id == manifest.id(); };
  const auto name = WriteParts(site, SnapshotId(snapshot->id()), progress, &manifest);
  if (!name) {
    // Without a manifest, the snapshot is not needed even if the parts cannot be deleted now.
    if (!DeleteBackups(site, is_this).ok())
      (void)client::MarkDeleted(site.client,
                                [&](const proto::Snapshot& other) { return is_this(other.backup_id()); });
    return Fail(name.error());
  }
  // A request that has failed may still store the manifest, so the parts and the snapshot must remain.
  RETURN_IF_ERROR(StatusOnly(PutDurably(site.store, *name, manifest.SerializeAsString())));
  bool overtaken = false;
  RETURN_IF_ERROR(client::UpdateCatalog(site.client, [&](proto::SnapshotCatalog& catalog) {
    overtaken = !MarkUploaded(catalog, snapshot->id());
    return Status();
  }));
  if (!overtaken) return manifest;
  RETURN_IF_ERROR(DeleteBackups(site, is_this));
  return Fail(OvertakenError());
}

Status ReleaseInterruptedBackups(const BackupSite& site, const proto::SnapshotCatalog& catalog,
                                 Timestamp before) {
  const auto interrupted = [&](const proto::Snapshot& s) {
    return s.kind() == proto::Snapshot::BACKUP && !s.uploaded() && s.created_ns() < before.ns;
  };
  if (std::ranges::none_of(catalog.snapshot(), interrupted)) return {};
  ASSIGN_OR_RETURN(const auto backups, ListBackupObjects(site.store));
  return client::MarkDeleted(site.client, [&](const proto::Snapshot& s) {
    const auto objects = backups.find(s.backup_id());
    return interrupted(s) && (objects == backups.end() || objects->second.front().block != 0);
  });
}

Status ExpireBackups(const BackupSite& site) {
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(site.client));
  std::vector<uint64_t> complete, incomplete;
  for (const proto::Snapshot& snapshot : catalog.snapshot()) {
    if (snapshot.kind() == proto::Snapshot::BACKUP && snapshot.state() == proto::Snapshot::READY)
      (snapshot.uploaded() ? complete : incomplete).push_back(snapshot.backup_id());
  }
  if (complete.empty()) return {};
  uint32_t retained =
      catalog.schedule().backups() != 0 ? catalog.schedule().backups() : kDefaultRetainedBackups;
  std::ranges::sort(complete, std::greater());
  const auto key_of = [&](uint64_t id) {
    return std::ranges::find(catalog.snapshot(), id, &proto::Snapshot::backup_id)->recovery_key_id();
  };
  if (const uint64_t key = key_of(complete.front()); key != 0) {
    const auto older = std::ranges::find_if(complete, [&](uint64_t id) { return key_of(id) != key; });
    retained = std::min(retained, static_cast<uint32_t>(older - complete.begin()));
  }
  if (!site.may_delete) retained += kMaxUndeletedBackups;
  // The backups from before a restore are not in the catalog, but also expire.
  const uint64_t oldest = complete.size() > retained ? complete[retained - 1] : 0;
  std::erase_if(incomplete, [&](uint64_t id) { return id > complete.front(); });
  if (oldest == 0 && incomplete.empty()) return {};
  return DeleteBackups(site,
                       [&](uint64_t id) { return id < oldest || std::ranges::count(incomplete, id) > 0; });
}

Result<std::vector<ListedBackup>> ListBackups(store::ObjectStore& store) {
  ASSIGN_OR_RETURN(const auto objects, ListBackupObjects(store));
  std::vector<ListedBackup> backups;
  for (const auto& [id, names] : objects) backups.push_back({id, ReadManifest(store, names.front())});
  return backups;
}

Status AuthenticateBackup(const proto::BackupManifest& manifest, const std::string& recovery_key) {
  if (recovery_key.empty()) {
    if (manifest.recovery_key_id() == 0) return {};
    return {Code::kAccessDenied,
            "the backup needs the recovery key, which only a mount with an unrestricted token has"};
  }
  if (manifest.recovery_key_id() == 0)
    return {Code::kCorrupt, "it has no recovery key, so it is forged or from before tokens were required"};
  if (manifest.recovery_key_id() != net::RecoveryKeyId(recovery_key))
    return {Code::kCorrupt, "it was created with another recovery key"};
  // Comparing hashes keeps the timing from revealing the correct tag.
  if (net::TokenHash(manifest.tag()) == net::TokenHash(ManifestTag(manifest, recovery_key))) return {};
  return {Code::kCorrupt, "its manifest is forged or has been modified"};
}

Status ReadBackup(store::ObjectStore& store, const proto::BackupManifest& manifest, const BackupKeys& keys,
                  const RecordSink& sink) {
  RETURN_IF_ERROR(AuthenticateBackup(manifest, keys.recovery));
  proto::FsImage image;
  if (!image.ParseFromString(manifest.image())) return {Code::kCorrupt, "its manifest is malformed"};
  const std::optional<Gcm> cipher = CipherOf(manifest, keys);
  const auto parts = static_cast<size_t>(manifest.part_digest_size());
  std::string opened, part(kMaxBackupPartBytes, '\0');
  uint64_t records = 0;
  for (size_t index = 1; index <= parts; ++index) {
    const auto damaged = [&](std::string_view why) {
      return Status(Code::kCorrupt, fmt::format("part {} of {} {}", index, parts, why));
    };
    const auto read = store.ReadWhole(BackupObjectName(manifest.id(), index, FsId(image.object_fs_id())),
                                      manifest.part_digest(static_cast<int>(index) - 1));
    if (!read && read.error().code() == Code::kNotFound) return damaged("is missing");
    if (!read)
      return read.error().code() == Code::kCorrupt ? damaged("is damaged: " + read.error().message())
                                                   : read.error();
    std::string_view bytes((*read)->data(), (*read)->size());
    if (cipher) {
      opened.resize(bytes.size() - std::min(bytes.size(), Gcm::kTagBytes));
      if (opened.empty() ||
          !cipher->Open(PartNonce(index, index == parts), manifest.image(), bytes, opened.data()))
        return damaged("has been modified or is encrypted with another key");
      bytes = opened;
    }
    const size_t size = ZSTD_decompress(part.data(), part.size(), bytes.data(), bytes.size());
    if (ZSTD_isError(size)) return damaged("cannot be decompressed");
    for (ByteReader reader({part.data(), size}); reader.remaining() > 0; ++records) {
      const auto key_size = reader.Le<uint16_t>();
      const auto value_size = reader.Le<uint32_t>();
      const std::string_view record_key = reader.Bytes(key_size), value = reader.Bytes(value_size);
      if (!reader.ok() || key_size < meta::kKeyHeader || key_size > kMaxKey || value_size > kMaxValue)
        return damaged("has a malformed record");
      RETURN_IF_ERROR(sink(record_key, value));
    }
  }
  return records == manifest.records() ? Status()
                                       : Status(Code::kCorrupt, "the number of its records is wrong");
}

Result<uint64_t> VerifyBackup(store::ObjectStore& store, const proto::BackupManifest& manifest,
                              const BackupKeys& keys, const BackupProgress& progress,
                              const RecordSink& observe) {
  kv::ScratchMemory scratch;
  std::pmr::unordered_set<uint64_t> stored(&scratch);
  RETURN_IF_ERROR(store.List(ObjectId(0), [&](const store::ObjectName& name) {
    stored.insert(name.object_id.value);
    return true;
  }));
  uint64_t records = 0, missing = 0;
  RETURN_IF_ERROR(
      ReadBackup(store, manifest, keys, [&](std::string_view record_key, std::string_view value) -> Status {
        if (records++ % 4096 == 0) RETURN_IF_ERROR(progress(records));
        RETURN_IF_ERROR(observe(record_key, value));
        if (meta::KindOfKey(record_key) != meta::KeyKind::kChunk) return {};
        const auto extent = meta::DecodeChunk(InodeId(), 0, value);  // A restore skips a malformed one.
        missing += extent && extent->in_object() && !stored.contains(extent->object_id.value);
        return {};
      }));
  return missing;
}

}  // namespace curvefs::fs
