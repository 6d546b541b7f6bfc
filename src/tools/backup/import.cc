#include "tools/backup/import.h"

#include <fcntl.h>
#include <unistd.h>

#include <filesystem>
#include <ranges>

#include "client/assembly/cluster_data.h"
#include "client/local_state/token_file.h"
#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/uuid.h"
#include "meta/model/delegation.h"
#include "meta/model/snapshots.h"
#include "meta/model/well_formed.h"
#include "tools/fsck/offline.h"

namespace curvefs::tools {
namespace {

constexpr size_t kImportBatchBytes = 512 << 10;

// The copy is cheap on the same disk, and makes the new directory independent.
Status CopyObjects(const std::string& from, const std::string& to) {
  using enum std::filesystem::copy_options;
  std::error_code error;
  std::filesystem::copy(from, to, recursive | create_hard_links, error);
  if (error) std::filesystem::copy(from, to, recursive | skip_existing, error);
  if (error) return FromErrno(error.value(), "copy the objects from " + from);
  const int fd = ::open(to.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  const Status synced = fd >= 0 && ::syncfs(fd) == 0 ? Status() : FromErrno(errno, "sync " + to);
  if (fd >= 0) ::close(fd);
  return synced;
}

Result<fs::FsDescription> DescriptionOfImage(const proto::FsImage& image) {
  fs::FsDescription description{.uuid = image.uuid(),
                                .name = image.name(),
                                .chunk_size = image.chunk_size(),
                                .block_size = image.block_size(),
                                .wrapped_key = image.wrapped_key()};
  ASSIGN_OR_RETURN(description.compress, store::ParseCompression(image.compression()));
  return description;
}

Status WriteSuperBlock(const proto::FsImage& image, OfflineStore& store) {
  meta::SuperBlock super{.fs = FsId(1),
                         .name = image.name(),
                         .chunk_size = image.chunk_size(),
                         .block_size = image.block_size(),
                         .created = Clock::System().Wall(),
                         .hash_seed = image.hash_seed(),
                         .capacity_bytes = image.capacity_bytes(),
                         .capacity_inodes = image.capacity_inodes(),
                         .encrypted = !image.wrapped_key().empty(),
                         .original_fs = FsId(image.object_fs_id())};
  ASSIGN_OR_RETURN(super.uuid, UuidBytes(image.uuid()));
  const std::string encoded = meta::EncodeSuperBlock(super);
  if (encoded.size() > kMaxValue) return {Code::kCorrupt, "the name of the file system is too long"};
  kv::WriteBatch batch;
  batch.Set(meta::SuperBlockKey(super.fs), encoded);
  return store.Commit(batch);
}

Status VerifyChosenBackup(Disk& disk, const fs::ListedBackup& listed, const OpenBackupOptions& options,
                          OpenedBackup* backup) {
  ASSIGN_OR_RETURN(backup->manifest, listed.manifest);
  backup->keys.recovery = options.recovery_key;
  RETURN_IF_ERROR(fs::AuthenticateBackup(backup->manifest, options.recovery_key));
  if (!backup->image.ParseFromString(backup->manifest.image()))
    return {Code::kCorrupt, "its manifest is malformed"};
  ASSIGN_OR_RETURN(const fs::FsDescription description, DescriptionOfImage(backup->image));
  ASSIGN_OR_RETURN(backup->keys.data,
                   fs::UnwrapDataKey({description, *options.store.data}, options.secret, /*needed=*/true));
  // A directory has no settings that an imported bucket could share.
  const fs::StoreUrl url =
      fs::ResolveStoreUrl({}, /*fresh=*/true, options.store, "").value_or(fs::StoreUrl());
  fs::Buckets buckets(disk, url, options.store);
  ASSIGN_OR_RETURN(backup->missing, fs::FindMissingData(*backup->store, buckets, backup->manifest,
                                                        backup->keys, options.progress));
  const Status& s = backup->missing.status;
  if (s.ok() || options.allow_missing_objects) return {};
  return {s.code(), s.message() + " (--allow-missing-objects restores the rest)"};
}

Status ReadValidRecords(const RecordSource& records, const fs::RecordSink& sink) {
  constexpr uint64_t kMaxListed = 10;
  uint64_t skipped = 0;
  RETURN_IF_ERROR(records([&](std::string_view key, std::string_view value) -> Status {
    meta::ParsedKey parsed;
    if (meta::ParseKey(key, &parsed)) {
      const bool super = parsed.kind == meta::KeyKind::kSuperBlock;
      if (super ? meta::DecodeSuperBlock(value).has_value() : meta::IsWellFormed(parsed, value))
        return sink(key, value);
      if (super || parsed.kind == meta::KeyKind::kPartition)
        return {Code::kCorrupt, fmt::format("the {} of partition {} is malformed; use another backup or dump",
                                            super ? "super block" : "counter record", parsed.partition)};
    }
    if (++skipped <= kMaxListed)
      LogWarning("skipping a malformed record", {{"inode", parsed.inode}, {"key", HexEncode(key)}});
    return {};
  }));
  if (skipped > 0)
    LogWarning("skipped malformed records; run 'curvefs fsck --repair' on the new file system",
               {{"records", skipped}});
  return {};
}

}  // namespace

Status ImportRecords(const RecordSource& records, FsId fs,
                     const std::function<Status(const kv::WriteBatch&)>& commit) {
  std::string fs_prefix, key;
  if (fs) PutBe(&fs_prefix, fs.value, 4);
  kv::WriteBatch batch;
  const auto add = [&](std::string_view original, std::string_view value) -> Status {
    batch.Set(key.assign(fs_prefix).append(original.substr(fs_prefix.size())), value);
    if (batch.encoded().size() < kImportBatchBytes) return {};
    RETURN_IF_ERROR(commit(batch));
    batch.Clear();
    return {};
  };
  // Markers come last, because later records would be treated as changes since the snapshot.
  std::vector<std::pair<std::string, std::string>> markers;
  RETURN_IF_ERROR(ReadValidRecords(records, [&](std::string_view original, std::string_view value) -> Status {
    if (fs && meta::KindOfKey(original) == meta::KeyKind::kSuperBlock) return {};
    if (meta::KindOfKey(original) != meta::KeyKind::kMarker) return add(original, value);
    markers.emplace_back(original, value);
    return {};
  }));
  for (const auto& [original, value] : markers) RETURN_IF_ERROR(add(original, value));
  return batch.empty() ? Status() : commit(batch);
}

Status ImportStandalone(Disk& disk, const std::string& path, const Original& original,
                        const std::string& recovery_key) {
  const fs::StoreUrl& url = original.description.url;
  const bool unchanged = original.standalone_dump;
  const bool own_objects = !unchanged && url.data.starts_with(fs::kDirectoryData);
  fs::FsDescription description = original.description;
  if (!unchanged) {
    ASSIGN_OR_RETURN(description, DescriptionOfImage(original.image));
    if (!own_objects) description.url = url;
    description.engine = original.description.engine;
  }
  description.state = fs::FsDescription::State::kLoading;
  if (const auto readable =
          fs::ParseDescription(fs::FormatDescription(description), "the description of the file system");
      !readable)
    return readable.error();
  ASSIGN_OR_RETURN(const auto dir, fs::FsDir::Open(disk, path, fs::FsDir::Create::kMustBeEmpty, description,
                                                   {.command = "load"}, /*read_only=*/false));
  ASSIGN_OR_RETURN(const auto store, OfflineStore::Open(disk, *dir, {.write = true}));
  if (!unchanged) RETURN_IF_ERROR(WriteSuperBlock(original.image, *store));
  RETURN_IF_ERROR(ImportRecords(original.records, unchanged ? FsId() : FsId(1),
                                [&](const kv::WriteBatch& batch) { return store->Commit(batch); }));
  ASSIGN_OR_RETURN(const std::string source,
                   store->view().FirstKey(meta::KindPrefix(FsId(1), PartitionId(0), meta::KeyKind::kSource)));
  if (!source.empty()) RETURN_IF_ERROR(dir->RaiseFormat(fs::kDirFormatWithImports));
  RETURN_IF_ERROR(store->Finish());
  if (own_objects)
    RETURN_IF_ERROR(CopyObjects(url.data.substr(fs::kDirectoryData.size()) + "/objects", dir->objects_dir()));
  if (!recovery_key.empty())
    RETURN_IF_ERROR(fs::WriteSecret(dir->path() + fs::kRecoveryKeyFile, recovery_key));
  RETURN_IF_ERROR(dir->MarkReady());
  return dir->MarkClean();
}

Status OpenedBackup::ReadRecords(const fs::RecordSink& sink) const {
  constexpr SnapshotId kId(1);
  const FsId fs(1);  // The import replaces it.
  ASSIGN_OR_RETURN(const DataKey secret, DataKey::Random());
  RETURN_IF_ERROR(fs::ReadBackup(
      *store, manifest, keys, [&](std::string_view record_key, std::string_view value) -> Status {
        RETURN_IF_ERROR(sink(record_key, value));
        if (meta::KindOfKey(record_key) != meta::KeyKind::kPartition) return {};
        const PartitionId partition = meta::PartitionOfKey(record_key);
        ASSIGN_OR_RETURN(const meta::PartitionRecord counters, meta::DecodePartition(value));
        RETURN_IF_ERROR(
            sink(meta::MarkerKey(fs, partition, SnapshotId()), meta::EncodeMarker({.highest = kId})));
        return sink(meta::MarkerKey(fs, partition, kId),
                    meta::EncodeMarker({.counters = counters, .secret = std::string(secret.view())}));
      }));
  proto::SnapshotCatalog catalog;
  if (!catalog.mutable_schedule()->ParseFromString(manifest.schedule()))
    return {Code::kCorrupt, "its manifest is malformed"};
  catalog.set_last_id(kId.value);
  proto::Snapshot& snapshot = *catalog.add_snapshot();
  snapshot.set_id(kId.value);
  snapshot.set_kind(proto::Snapshot::BACKUP);
  snapshot.set_state(proto::Snapshot::READY);
  snapshot.set_created_ns(manifest.created_ns());
  snapshot.set_backup_id(manifest.id());
  snapshot.set_uploaded(true);
  snapshot.set_recovery_key_id(manifest.recovery_key_id());
  return sink(meta::CatalogKey(fs), catalog.SerializeAsString());
}

Result<OpenedBackup> OpenBackup(Disk& disk, const OpenBackupOptions& options) {
  OpenedBackup backup;
  const std::string& source = *options.store.data;
  ASSIGN_OR_RETURN(backup.store, fs::OpenStoreOfUnknownFs(disk, options.store));
  ASSIGN_OR_RETURN(const auto all, fs::ListBackups(*backup.store));
  const auto newest_first = all | std::views::reverse;
  // A backup that is in progress or was interrupted has never been reported as complete.
  const auto chosen = std::ranges::find_if(newest_first, [&](const fs::ListedBackup& listed) {
    return options.id != 0 ? listed.id == options.id
                           : listed.manifest || listed.manifest.error().code() != Code::kNotFound;
  });
  if (chosen == newest_first.end()) {
    std::string ids;
    for (const fs::ListedBackup& listed : all) ids += listed.manifest ? fmt::format(" {}", listed.id) : "";
    return Fail(Code::kNotFound,
                ids.empty() ? fmt::format("{} has no complete backup; the location is wrong, or the file "
                                          "system has never been backed up",
                                          source)
                            : fmt::format("{} has no backup {}; it has:{}", source, options.id, ids));
  }
  // Otherwise a forged backup without a key could pass as the newest one.
  if (options.recovery_key.empty() && std::ranges::any_of(all, [&](const fs::ListedBackup& listed) {
        return listed.id <= chosen->id && listed.manifest && listed.manifest->recovery_key_id() != 0;
      }))
    return Fail(
        Code::kAccessDenied,
        fmt::format("the backups in {} need the file system's recovery key; give it with --recovery-key-file "
                    "FILE. If the cluster still runs, 'curvefs fs recovery-key show' prints it",
                    source));
  backup.superseded = std::any_of(newest_first.begin(), chosen,
                                  [](const auto& listed) { return listed.manifest.has_value(); });
  const Status s = VerifyChosenBackup(disk, *chosen, options, &backup);
  if (s.ok()) return backup;
  if (s.code() != Code::kCorrupt && s.code() != Code::kNotFound && s.code() != Code::kUnsupportedVersion)
    return Fail(s);
  const auto previous = std::find_if(std::next(chosen), newest_first.end(), [&](const auto& listed) {
    return listed.manifest && fs::AuthenticateBackup(*listed.manifest, options.recovery_key).ok();
  });
  return Fail(s.code() == Code::kNotFound ? Code::kCorrupt : s.code(),
              fmt::format("backup {} cannot be restored: {}; {}", chosen->id, s.message(),
                          previous == newest_first.end()
                              ? fmt::format("there is no earlier backup{}",
                                            options.recovery_key.empty() ? "" : " with this key")
                              : fmt::format("the previous one is available with --backup {}", previous->id)));
}

}  // namespace curvefs::tools
