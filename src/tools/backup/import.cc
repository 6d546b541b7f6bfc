#include "tools/backup/import.h"

#include <fcntl.h>
#include <unistd.h>

#include <filesystem>
#include <ranges>

#include "client/assembly/backup_settings.h"
#include "client/assembly/cluster_data.h"
#include "client/data/parallel_loop.h"
#include "client/local_state/token_file.h"
#include "common/base/bytes.h"
#include "common/base/fork_objects.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/printable.h"
#include "common/base/uuid.h"
#include "common/net/recovery_key.h"
#include "meta/copyset/snapshot_calls.h"
#include "meta/model/delegation.h"
#include "meta/model/snapshots.h"
#include "meta/model/store_generation.h"
#include "meta/model/well_formed.h"
#include "tools/fsck/offline.h"

namespace curvefs::tools {
namespace {

constexpr size_t kImportBatchBytes = 512 << 10;
constexpr char kRestoreProgressFile[] = "/restoring";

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

Result<ForkBackups> ListBackupsOfForks(Disk& disk, fs::ObjectsOptions options) {
  options.with_forks = true;
  ASSIGN_OR_RETURN(const auto store, fs::OpenStoreOfUnknownFs(disk, options));
  return tools::ListBackupsOfForks(*store);
}

Status VerifyChosenBackup(Disk& disk, const fs::ListedBackup& listed, const OpenBackupOptions& options,
                          OpenedBackup* backup) {
  ASSIGN_OR_RETURN(const proto::BackupManifest manifest, listed.manifest);
  backup->keys = {.recovery = options.recovery_key};
  if (!options.recovery_key.empty() || manifest.recovery_key_id() != 0)
    RETURN_IF_ERROR(fs::AuthenticateBackup(manifest, backup->keys));
  proto::FsImage image;
  if (!image.ParseFromString(manifest.image())) return {Code::kCorrupt, "its manifest is malformed"};
  ASSIGN_OR_RETURN(const fs::FsDescription description, DescriptionOfImage(image));
  const bool needs_secret = options.recovery_key.empty() || manifest.format() <= fs::kLastCompleteFormat;
  ASSIGN_OR_RETURN(backup->keys.data,
                   fs::UnwrapDataKey({description, *options.store.data}, options.secret, needs_secret));
  // A directory has no settings that an imported bucket could share.
  const fs::StoreUrl url =
      fs::ResolveStoreUrl({}, /*fresh=*/true, options.store, "").value_or(fs::StoreUrl());
  fs::Buckets buckets(disk, url, options.store);
  std::optional<Result<ForkBackups>> forks;
  const auto with_fork = [&](const proto::SnapshotHold& hold) {
    if (options.with_forks && !forks) forks = ListBackupsOfForks(disk, options.store);
    return forks && *forks && (*forks)->contains({hold.fork_number(), hold.fork_tag()});
  };
  ASSIGN_OR_RETURN(backup->verified, fs::VerifyBackup(*backup->store, buckets, listed.id, backup->keys,
                                                      options.progress, {with_fork, options.read_inherited}));
  if (forks && !*forks) return forks->error();
  const Status& s = backup->verified.missing;
  if (s.ok() || options.allow_missing_objects) return {};
  return {s.code(), s.message() + " (--allow-missing-objects restores the rest)"};
}

// The tokens come from the newest archive that these keys can read.
Result<proto::BackupSettings> ReadNewestSettings(const OpenedBackup& backup) {
  const proto::BackupManifest& manifest = backup.verified.reader->manifest();
  for (const fs::Archive& archive : backup.verified.archives | std::views::reverse) {
    auto settings = fs::BackupReader::ReadSettings(*backup.store, archive, backup.keys);
    if (!settings && IsNoReply(settings.error().code())) return settings;
    if (archive.id < manifest.id()) break;
    if (!settings || !settings->incremental()) continue;
    if (manifest.replica_retention_s() != 0) settings->clear_replica();  // This store is the replica.
    return settings;
  }
  return proto::BackupSettings();
}

// Validates records, and commits them in batches. Not thread-safe.
class RecordLoader {
 public:
  // `skipped` counts the malformed records of all loaders.
  RecordLoader(const LoadTarget& target, std::atomic<uint64_t>& skipped)
      : target_(target), skipped_(skipped) {
    if (target.fs) PutBe(&fs_prefix_, target.fs.value, 4);
  }

  Status Add(std::string_view key, std::optional<std::string_view> value) {
    constexpr uint64_t kMaxListed = 10;
    meta::ParsedKey parsed;
    const bool known = meta::ParseKey(key, &parsed),
               super = known && parsed.kind == meta::KeyKind::kSuperBlock;
    if (!known || (value && !(super ? meta::DecodeSuperBlock(*value).has_value()
                                    : meta::IsWellFormed(parsed, *value)))) {
      if (super || (known && parsed.kind == meta::KeyKind::kPartition))
        return {Code::kCorrupt, fmt::format("the {} of partition {} is malformed; use another backup or dump",
                                            super ? "super block" : "counter record", parsed.partition)};
      if (++skipped_ <= kMaxListed)
        LogWarning("skipping a malformed record", {{"inode", parsed.inode}, {"key", HexEncode(key)}});
      return {};
    }
    if (super && target_.fs) return {};
    key_.assign(fs_prefix_).append(key.substr(fs_prefix_.size()));
    value ? batch_.Set(key_, *value) : batch_.Del(key_);
    return batch_.encoded().size() < kImportBatchBytes ? Status() : Flush();
  }

  Status Flush() {
    if (!batch_.empty()) RETURN_IF_ERROR(target_.commit(batch_));
    batch_.Clear();
    return {};
  }

 private:
  const LoadTarget& target_;
  std::atomic<uint64_t>& skipped_;
  std::string fs_prefix_, key_;
  kv::WriteBatch batch_;
};

// Markers come last, because later records would be treated as changes since the snapshot.
Status LoadDumpRecords(const Original& original, const LoadTarget& target, std::atomic<uint64_t>& skipped) {
  RecordLoader loader(target, skipped);
  std::vector<std::pair<std::string, std::string>> markers;
  uint64_t records = 0;
  RETURN_IF_ERROR(original.records([&](std::string_view key, std::string_view value) -> Status {
    RETURN_IF_ERROR(original.progress(++records));
    if (meta::KindOfKey(key) != meta::KeyKind::kMarker) return loader.Add(key, value);
    markers.emplace_back(key, value);
    return {};
  }));
  for (const auto& [key, value] : markers) RETURN_IF_ERROR(loader.Add(key, value));
  return loader.Flush();
}

Status LoadBackupRecords(const Original& original, const LoadTarget& target, std::atomic<uint64_t>& skipped) {
  constexpr uint32_t kThreads = 5;
  constexpr uint32_t kOnlyLastStep = UINT32_MAX;  // This remains true if the archives have been merged since.
  const fs::BackupReader& backup = *original.backup;
  const size_t last = backup.steps() - 1;
  const size_t first = target.done.steps() == kOnlyLastStep ? last
                       : target.done.archives() == backup.fingerprint()
                           ? std::min<size_t>(target.done.steps(), last)
                           : 0;
  Mutex mu;  // Guards the following variables.
  std::set<size_t> finished;
  size_t next = first;
  uint64_t records = 0;
  SteadyTime saved_at = Clock::System().Steady();
  const auto load = [&](size_t step) -> Status {
    RecordLoader loader(target, skipped);
    uint64_t count = 0;
    RETURN_IF_ERROR(
        backup.ReadStep(step, [&](auto key, auto value) { return ++count, loader.Add(key, value); }));
    RETURN_IF_ERROR(loader.Flush());
    const MutexLock lock(mu);
    RETURN_IF_ERROR(original.progress(records += count));
    for (finished.insert(step); finished.erase(next) > 0;) ++next;
    if (next > last || (next < last && Clock::System().Steady() < saved_at + std::chrono::seconds(1)))
      return {};
    saved_at = Clock::System().Steady();
    proto::RestoreProgress progress;
    progress.set_backup_id(backup.manifest().id());
    progress.set_archives(backup.fingerprint());
    progress.set_steps(next == last ? kOnlyLastStep : static_cast<uint32_t>(next));
    return target.save(progress);
  };
  const size_t serial = std::max(first, backup.parallel_steps());
  RETURN_IF_ERROR(
      data::ParallelLoop(kThreads).RunUntilError(serial - first, [&](size_t i) { return load(first + i); }));
  for (size_t step = serial; step <= last; ++step) RETURN_IF_ERROR(load(step));
  return {};
}

proto::RestoreProgress ReadRestoreProgress(Disk& disk, const std::string& dir) {
  proto::RestoreProgress progress;
  if (!progress.ParseFromString(disk.ReadWholeFile(dir + kRestoreProgressFile, 4096).value_or("")))
    progress.Clear();
  return progress;
}

}  // namespace

Status LoadRecords(const Original& original, const LoadTarget& target) {
  std::atomic<uint64_t> skipped = 0;
  RETURN_IF_ERROR(original.backup != nullptr ? LoadBackupRecords(original, target, skipped)
                                             : LoadDumpRecords(original, target, skipped));
  original.on_loaded();
  if (skipped > 0)
    LogWarning("skipped malformed records; run 'curvefs fsck --repair' on the new file system",
               {{"records", skipped.load()}});
  return {};
}

uint64_t FindInterruptedRestore(Disk& disk, const std::string& dir) {
  return ReadRestoreProgress(disk, dir).backup_id();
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
  if (!description.url.data.empty() && description.store_generation == 0)
    description.directory_id = meta::kRestoredDirectoryId;
  description.state = fs::FsDescription::State::kLoading;
  if (const auto readable =
          fs::ParseDescription(fs::FormatDescription(description), "the description of the file system");
      !readable)
    return readable.error();
  LoadTarget target{.fs = unchanged ? FsId() : FsId(1), .done = ReadRestoreProgress(disk, path)};
  const bool resumes =
      original.backup != nullptr && target.done.backup_id() == original.backup->manifest().id();
  ASSIGN_OR_RETURN(
      const auto dir,
      fs::FsDir::Open(disk, path, resumes ? fs::FsDir::Create::kOrResume : fs::FsDir::Create::kMustBeEmpty,
                      description, {.command = "load"}, /*read_only=*/false));
  ASSIGN_OR_RETURN(const auto store, OfflineStore::Open(disk, *dir, {.write = true}));
  Mutex mu;  // Guards `store`.
  target.commit = [&](const kv::WriteBatch& batch) {
    const MutexLock lock(mu);
    return store->Commit(batch);
  };
  target.save = [&](const proto::RestoreProgress& progress) -> Status {
    const MutexLock lock(mu);
    RETURN_IF_ERROR(store->Sync());
    return disk.WriteFileAtomically(path + kRestoreProgressFile, progress.SerializeAsString());
  };
  if (original.backup != nullptr && !resumes) {
    target.done.Clear();
    target.done.set_backup_id(original.backup->manifest().id());
    RETURN_IF_ERROR(target.save(target.done));
  }
  if (!unchanged) RETURN_IF_ERROR(WriteSuperBlock(original.image, *store));
  RETURN_IF_ERROR(LoadRecords(original, target));
  ASSIGN_OR_RETURN(const std::string source,
                   store->view().FirstKey(meta::KindPrefix(FsId(1), PartitionId(0), meta::KeyKind::kSource)));
  if (!source.empty()) RETURN_IF_ERROR(dir->RaiseFormat(fs::kDirFormatWithImports));
  ASSIGN_OR_RETURN(const auto catalog, metaserver::GetSnapshotCatalog({store->view(), meta::FsContext()}));
  if (catalog.last_cut_id() != 0) RETURN_IF_ERROR(dir->RaiseFormat(fs::kDirFormatWithCuts));
  RETURN_IF_ERROR(store->Finish());
  if (own_objects)
    RETURN_IF_ERROR(CopyObjects(url.data.substr(fs::kDirectoryData.size()) + "/objects", dir->objects_dir()));
  if (!recovery_key.empty())
    RETURN_IF_ERROR(fs::WriteSecret(dir->path() + fs::kRecoveryKeyFile, recovery_key));
  proto::BackupSettings settings;
  settings.set_incremental(original.settings.incremental());
  if (original.settings.has_replica()) *settings.mutable_replica() = original.settings.replica();
  if (settings.incremental()) RETURN_IF_ERROR(fs::WriteBackupSettings(disk, path, settings));
  RETURN_IF_ERROR(dir->MarkReady());
  (void)disk.Remove(path + kRestoreProgressFile);
  return dir->MarkClean();
}

Result<ForkBackups> ListBackupsOfForks(store::ObjectStore& store) {
  ForkBackups forks;
  RETURN_IF_ERROR(store.List(FirstBackupIdOfFork(1), [&](const store::ObjectName& name) {
    if (name.block == 0) forks[{ForkNumberOf(name.object_id), name.fs.value}] = name;
    return true;
  }));
  return forks;
}

Result<OpenedBackup> OpenBackup(Disk& disk, const OpenBackupOptions& options) {
  OpenedBackup backup{.secret = options.secret};
  const std::string& source = *options.store.data;
  ASSIGN_OR_RETURN(backup.store, fs::OpenStoreOfUnknownFs(disk, options.store));
  ASSIGN_OR_RETURN(const auto all, fs::ListBackups(*backup.store));
  const auto newest_first = all | std::views::reverse;
  // A backup that is in progress or was interrupted has never been reported as complete.
  const auto chosen = std::ranges::find_if(newest_first, [&](const fs::ListedBackup& listed) {
    if (options.id != 0) return listed.id == options.id;
    const Timestamp created =
        listed.manifest ? Timestamp{listed.manifest->created_ns()} : fs::TimeOfBackup(listed.id);
    return (listed.manifest || listed.manifest.error().code() != Code::kNotFound) &&
           created.sec() <= options.at.value_or(created).sec();
  });
  if (chosen == newest_first.end() && options.at && !all.empty())
    return Fail(Code::kNotFound,
                fmt::format("{} has no backup from {} or earlier; the oldest is from {}", source,
                            FormatTime(*options.at), FormatTime(fs::TimeOfBackup(all.front().id))));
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
  if (s.ok()) {
    ASSIGN_OR_RETURN(backup.settings, ReadNewestSettings(backup));
    return backup;
  }
  if (s.code() != Code::kCorrupt && s.code() != Code::kNotFound && s.code() != Code::kUnsupportedVersion)
    return Fail(s);
  const auto has_other_key = [&](const fs::ListedBackup& listed) {
    return listed.manifest && listed.manifest->recovery_key_id() != 0 &&
           listed.manifest->recovery_key_id() != net::RecoveryKeyId(options.recovery_key);
  };
  if (options.finds_alternative && std::ranges::all_of(all, has_other_key))
    return Fail(Code::kAccessDenied,
                fmt::format("all backups in {} were created with another recovery key; check that the given "
                            "key belongs to this file system",
                            source));
  std::string message = fmt::format("backup {} cannot be restored: {}", chosen->id, s.message());
  if (options.finds_alternative) {
    const auto intact = std::find_if(std::next(chosen), newest_first.end(), [&](const auto& listed) {
      return VerifyChosenBackup(disk, listed, options, &backup).ok();
    });
    message += intact == newest_first.end()
                   ? fmt::format("; there is no earlier backup{} that is intact",
                                 options.recovery_key.empty() ? "" : " with this key")
                   : fmt::format("; the newest intact one is from {}, and is available with --backup {}",
                                 FormatTime({intact->manifest->created_ns()}), intact->id);
  }
  return Fail(s.code() == Code::kNotFound ? Code::kCorrupt : s.code(), message);
}

Result<OpenedBackup> OpenBackupOfFork(Disk& disk, OpenBackupOptions family, const fs::BackupReader& base,
                                      const proto::SnapshotHold& hold) {
  family.read_inherited = std::bind_front(&fs::BackupReader::ReadHeld, &base, hold);
  family.store.fork_number = hold.fork_number();
  family.store.fork_tag = hold.fork_tag();
  family.recovery_key = net::RecoveryKeyOfFork(family.recovery_key, hold.fork_tag());
  family.finds_alternative = false;
  ASSIGN_OR_RETURN(OpenedBackup backup, OpenBackup(disk, family));
  if (backup.settings.fork().number() != hold.fork_number() ||
      backup.settings.fork().tag() != hold.fork_tag())
    return Fail(Code::kCorrupt, "its backup is that of another file system");
  return backup;
}

Status VerifyBackupsOfForks(Disk& disk, const OpenBackupOptions& family, const fs::BackupReader& base) {
  for (const proto::SnapshotHold& hold : base.forks()) {
    const auto fork = OpenBackupOfFork(disk, family, base, hold);
    if (!fork && fork.error() == Code::kNotFound) continue;  // It has just been deleted.
    if (!fork)
      return {fork.error().code(),
              fmt::format("in a fork of '{}', {}", ToPrintable(base.image().name()), fork.error().message())};
    RETURN_IF_ERROR(VerifyBackupsOfForks(disk, family, *fork->verified.reader));
  }
  return {};
}

}  // namespace curvefs::tools
