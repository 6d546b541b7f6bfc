#include "client/features/backup/backup.h"

#include <algorithm>
#include <ranges>
#include <utility>

#include "client/features/backup/backup_records.h"
#include "client/features/backup/replica.h"
#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/net/recovery_key.h"
#include "meta/model/delegation.h"

namespace curvefs::fs {
namespace {

using proto::Snapshot;
using proto::SnapshotCatalog;

bool IsBackupIn(const Snapshot& snapshot, uint64_t replica_id) {
  return snapshot.kind() == Snapshot::BACKUP && snapshot.replica_id() == replica_id &&
         snapshot.state() != Snapshot::DELETING;
}

uint64_t DigestOf(const proto::BackupSettings& settings, const SnapshotCatalog& catalog, SnapshotId backup) {
  return Xxh3(settings.SerializeAsString() + CatalogOfBackup(catalog, backup).SerializeAsString());
}

// Returns the lowest id from `id` on that sorts after all backups in the store. After a restore, the catalog
// does not have all of them. An id that anyone with access to the store could have chosen does not count.
uint64_t IdAfterStoredBackups(const BackupSite& site, uint64_t id) {
  constexpr uint64_t kMaxBackupId = 9999'12'31'23'59'59;
  // The keys of a mount need not allow this.
  for (const Archive& archive : ListArchives(site.store).value_or(std::vector<Archive>())) {
    if (archive.id < id || archive.id > kMaxBackupId) continue;
    const auto manifest = ReadManifest(site.store, archive);
    if (manifest && (site.keys.recovery.empty() || AuthenticateBackup(*manifest, site.keys).ok()))
      id = archive.id + 1;
  }
  return id;
}

// Restores and the expiry order backups by id, so it must grow even if a clock has been wrong.
Result<Snapshot> TakeBackupSnapshot(const BackupSite& site, const SnapshotCatalog& catalog,
                                    const std::function<Status(const SnapshotCatalog&)>& precondition) {
  Snapshot entry;
  entry.set_kind(Snapshot::BACKUP);
  entry.set_replica_id(site.replica_id());
  entry.set_recovery_key_id(net::RecoveryKeyId(site.keys.recovery));
  uint64_t id = BackupIdAt(site.client.Now());
  const auto complete = BackupsIn(catalog, site.replica_id());
  if (complete.empty() || !complete.back()->has_chain()) id = IdAfterStoredBackups(site, id);
  const auto check = [&](const SnapshotCatalog& current) -> Status {
    if (precondition) RETURN_IF_ERROR(precondition(current));
    for (const Snapshot& other : current.snapshot()) {
      if (other.replica_id() == site.replica_id()) id = std::max(id, other.backup_id() + 1);
    }
    return id == entry.backup_id() ? Code::kOk : Code::kExists;
  };
  for (;;) {
    entry.set_backup_id(id);
    auto created = client::CreateSnapshot(
        site.client, entry, check,
        site.settings.incremental() ? client::Consistency::kCrash : client::Consistency::kComplete);
    if (created || created.error().code() != Code::kExists) return created;
  }
}

bool CanBeBase(const Snapshot& base, const Snapshot& backup) {
  return base.has_chain() && base.id() < backup.id() && base.recovery_key_id() == backup.recovery_key_id() &&
         backup.state() == Snapshot::CRASH_CONSISTENT;
}

// A restore reads the full archive and all deltas, so these should neither outweigh it nor be too many.
bool NeedsFullArchive(const Snapshot::Chain& chain) {
  constexpr uint32_t kMaxDeltas = 720;
  return chain.delta_bytes() > chain.full_bytes() || chain.deltas() >= kMaxDeltas;
}

// Records in the entry of a backup that it has got the archive of `manifest`.
void NoteArchive(const proto::BackupManifest& manifest, const Snapshot* base, Snapshot* entry) {
  entry->set_uploaded(true);
  if (manifest.format() <= kLastCompleteFormat) return;
  Snapshot::Chain& chain = *entry->mutable_chain() = base != nullptr ? base->chain() : Snapshot::Chain();
  if (base == nullptr) {
    chain.set_full_bytes(manifest.stored_bytes());
    return entry->set_merged(true);
  }
  chain.set_delta_bytes(chain.delta_bytes() + manifest.stored_bytes());
  chain.set_deltas(chain.deltas() + 1);
}

// Returns null if the snapshot has been deleted.
Snapshot* FindBackup(SnapshotCatalog& catalog, const Snapshot& backup) {
  const auto found = std::ranges::find(*catalog.mutable_snapshot(), backup.id(), &Snapshot::id);
  return found != catalog.mutable_snapshot()->end() && IsBackupIn(*found, backup.replica_id()) ? &*found
                                                                                               : nullptr;
}

const Snapshot* FindMergeBase(const SnapshotCatalog& catalog, const Snapshot& backup) {
  const auto complete = BackupsIn(catalog, backup.replica_id());
  for (const Snapshot* base : complete | std::views::reverse) {
    if (base->merged() && CanBeBase(*base, backup)) return base;
  }
  return nullptr;
}

// Returns the complete backups whose snapshots are still needed.
std::set<uint64_t> SelectBackupsWithSnapshot(const BackupSite& site, const SnapshotCatalog& catalog) {
  const auto complete = BackupsIn(catalog, site.replica_id());
  if (complete.empty()) return {};
  const Retention retention = site.retention(catalog.schedule());
  std::set<uint64_t> needed{complete.back()->backup_id()};
  if (site.replica_id() != 0) {
    const Snapshot* merging = FindBackupToMerge(catalog, site.replica_id(), retention, site.client.Now());
    const Snapshot* base = FindMergeBase(catalog, merging != nullptr ? *merging : *complete.back());
    if (merging != nullptr) needed.insert(merging->backup_id());
    if (base != nullptr && retention.has_hourly_backups() &&
        (merging != nullptr || !complete.back()->merged()))
      needed.insert(base->backup_id());
    return needed;
  }
  // A new recovery key makes all earlier backups expire.
  std::map<uint64_t, Timestamp> created;
  for (const Snapshot* backup : complete) {
    const uint64_t key = complete.back()->recovery_key_id();
    if (key != 0 && backup->recovery_key_id() != key) {
      created.clear();
    } else {
      created[backup->backup_id()] = {backup->created_ns()};
    }
  }
  needed = SelectRetained(created, retention, site.client.Now());
  // Thinning must not remove the entry that stands for all earlier backups.
  if (const Snapshot& first = *complete.front();
      first.restored() && created.contains(first.backup_id()) && retention.count == 0 &&
      Duration(site.client.Now().ns - first.created_ns()) <= retention.age)
    needed.insert(first.backup_id());
  return needed;
}

// Deletes an archive that has lost a part, and returns kCorrupt in that case. The expiry deletes the parts of
// an archive that it takes for abandoned, and the manifest can still arrive afterward.
Status DeleteIfIncomplete(store::ObjectStore& store, const Archive& archive,
                          const proto::BackupManifest& manifest) {
  if (std::cmp_greater(archive.objects.size(), manifest.part_digest_size())) return {};
  // The listing may have missed a part that was being stored.
  store::ObjectName part = archive.objects.front();
  for (part.block = 1; std::cmp_less_equal(part.block, manifest.part_digest_size()); ++part.block) {
    const Status found = StatusOnly(store.Size(part));
    if (found == Code::kNotFound) {
      RETURN_IF_ERROR(DeleteArchive(store, archive));
      return Code::kCorrupt;
    }
    RETURN_IF_ERROR(found);
  }
  return {};
}

// Leaves out the forged and the incomplete archives of those backups that have several, so that they cannot
// displace an intact one.
Status DropUnusableAlternatives(const BackupSite& site, std::vector<Archive>* archives) {
  std::map<uint64_t, int> manifests;
  for (const Archive& archive : *archives) manifests[archive.id] += archive.has_manifest();
  Status failure;
  std::erase_if(*archives, [&](const Archive& archive) {
    if (!archive.has_manifest() || manifests[archive.id] < 2) return false;
    const auto manifest = ReadManifest(site.store, archive);
    Status s = manifest ? AuthenticateBackup(*manifest, site.keys) : manifest.error();
    if (s.ok()) s = DeleteIfIncomplete(site.store, archive, *manifest);
    if (!s.ok() && s.code() != Code::kCorrupt) failure = s;
    return !s.ok();
  });
  return failure;
}

// `catalog` must have been read before the call. Later backups depend only on those that it retains.
Status DeleteUnneededArchives(const BackupSite& site, const SnapshotCatalog& catalog) {
  const auto complete = BackupsIn(catalog, site.replica_id());
  if (complete.empty()) return {};
  const Snapshot& newest = *complete.back();
  ASSIGN_OR_RETURN(std::vector<Archive> archives, ListArchives(site.store));
  RETURN_IF_ERROR(DropUnusableAlternatives(site, &archives));
  if (FindChain(archives, newest.backup_id()).empty()) {
    return client::UpdateCatalog(site.client, [&](SnapshotCatalog& current) {
      const auto now = BackupsIn(current, site.replica_id());
      if (!now.empty() && now.back()->id() == newest.id())
        MutableStatusIn(current, site.replica_id()).set_needs_full(true);
      return Status();
    });
  }
  std::set<uint64_t> retained = SelectBackupsWithSnapshot(site, catalog);
  // The catalog has neither the retained backups of a replica, nor those from before a restore.
  const bool restored = complete.front()->restored() && retained.contains(complete.front()->backup_id());
  const uint64_t first_own = complete.front()->first_own_backup_id();
  std::map<uint64_t, Timestamp> stored;
  for (const Archive& archive : archives) {
    if (archive.has_manifest()) stored[archive.id] = TimeOfBackup(archive.id);
    if (restored && (first_own == 0 || archive.id < first_own)) retained.insert(archive.id);
  }
  if (site.replica_id() != 0)
    retained.merge(SelectRetained(stored, site.retention(catalog.schedule()), site.client.Now()));
  std::set<const Archive*> needed;
  for (const uint64_t id : retained)
    std::ranges::copy(FindChain(archives, id), std::inserter(needed, needed.end()));
  // Deltas go before their bases, so an interruption leaves no backup that seems to be damaged. The parts go
  // last, because ListBackups omits an expired backup only while the store has an object of a delta on it.
  std::vector<store::ObjectName> parts;
  for (const Archive& archive : archives | std::views::reverse) {
    // A merge may be writing a second archive for as long as the backup has its snapshot.
    const bool in_progress =
        !archive.has_manifest() && std::ranges::count(complete, archive.id, &Snapshot::backup_id) > 0;
    if (archive.id > newest.backup_id() || needed.contains(&archive) || in_progress) continue;
    if (archive.has_manifest()) RETURN_IF_ERROR(site.store.Delete(archive.objects.front()));
    parts.insert(parts.end(), archive.objects.begin() + (archive.has_manifest() ? 1 : 0),
                 archive.objects.end());
  }
  return parts.empty() ? Status() : site.store.DeleteMany(parts);
}

// Deletes the archives of a backup that has failed, and releases its snapshot unless the store may have a
// manifest.
void AbandonBackup(const BackupSite& site, const Snapshot& backup, bool published) {
  const auto archives = ListArchives(site.store);
  bool deleted = archives.has_value();
  for (const Archive& archive : archives.value_or(std::vector<Archive>()))
    deleted &= archive.id != backup.backup_id() || DeleteArchive(site.store, archive).ok();
  if (deleted || !published)
    (void)client::MarkDeleted(site.client, [&](const Snapshot& other) { return other.id() == backup.id(); });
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

Retention BackupSite::retention(const proto::SnapshotSchedule& schedule) const {
  if (replica_id() == 0) return RetentionOf(schedule, settings.incremental());
  return {.age = std::chrono::seconds(settings.replica().retention_s())};
}

std::vector<const Snapshot*> BackupsIn(const SnapshotCatalog& catalog, uint64_t replica_id) {
  std::vector<const Snapshot*> backups;
  for (const Snapshot& snapshot : catalog.snapshot()) {
    if (IsBackupIn(snapshot, replica_id) && snapshot.uploaded()) backups.push_back(&snapshot);
  }
  std::ranges::sort(backups, {}, &Snapshot::backup_id);
  return backups;
}

const proto::BackupStatus& StatusIn(const SnapshotCatalog& catalog, uint64_t replica_id) {
  const auto found = std::ranges::find(catalog.status(), replica_id, &proto::BackupStatus::replica_id);
  return found != catalog.status().end() ? *found : proto::BackupStatus::default_instance();
}

proto::BackupStatus& MutableStatusIn(SnapshotCatalog& catalog, uint64_t replica_id) {
  const auto found =
      std::ranges::find(*catalog.mutable_status(), replica_id, &proto::BackupStatus::replica_id);
  proto::BackupStatus& status = found != catalog.mutable_status()->end() ? *found : *catalog.add_status();
  status.set_replica_id(replica_id);
  return status;
}

Result<bool> HasChangedSince(const BackupSite& site, const SnapshotCatalog& catalog, const Snapshot& backup) {
  ASSIGN_OR_RETURN(const proto::BackupSettings settings, CurrentSettings(site));
  ASSIGN_OR_RETURN(const SnapshotCatalog held, WithHolds(site.client, catalog));
  if (backup.digest() != DigestOf(settings, held, SnapshotId(UINT32_MAX)) ||
      backup.recovery_key_id() != net::RecoveryKeyId(site.keys.recovery) ||
      StatusIn(catalog, site.replica_id()).needs_full())
    return true;
  // A new inode changes its directory, and the super block changes with each write to the store.
  const auto stop_at_change = [](std::string_view key) {
    return meta::KindOfKey(key) == meta::KeyKind::kSuperBlock ? Code::kOk : Code::kExists;
  };
  ASSIGN_OR_RETURN(const std::vector<PartitionId> partitions, site.client.ListPartitions());
  for (const PartitionId partition : partitions) {
    const Status s =
        client::ForEachChangedKey(site.client, partition, {SnapshotId(backup.id())}, stop_at_change);
    if (s.code() == Code::kExists) return true;
    RETURN_IF_ERROR(s);
    // A partition without the marker is newer than the backup, and saves no versions for it.
    const Status marked =
        client::ForEachRecord(site.client, SnapshotId(backup.id()), partition, meta::KeyKind::kPartition,
                              [](auto, auto) { return Status(); });
    if (marked.code() == Code::kNotFound) return true;
    RETURN_IF_ERROR(marked);
  }
  return false;
}

Status CheckBackupKeys(const BackupSite& site) {
  const proto::FsImage& image = site.settings.image();
  if (image.require_token() && site.keys.recovery.empty())
    return {Code::kAccessDenied,
            "the MDS has not provided the recovery key that a backup needs; 'curvefs fs recovery-key "
            "show' reports the reason"};
  const bool has_other_key = !site.keys.recovery.empty() || !site.keys.derived.empty();
  if (image.wrapped_key().empty() || site.keys.data || (site.settings.incremental() && has_other_key))
    return {};
  return {Code::kAccessDenied,
          "the key for its backups is unknown until it has been mounted with this version"};
}

Result<proto::BackupManifest> CreateBackup(
    const BackupSite& site, const BackupProgress& progress,
    const std::function<Status(const SnapshotCatalog&)>& precondition) {
  RETURN_IF_ERROR(CheckBackupKeys(site));
  ASSIGN_OR_RETURN(const proto::BackupSettings settings, CurrentSettings(site));
  ASSIGN_OR_RETURN(SnapshotCatalog catalog, client::ReadCatalog(site.client));
  Snapshot backup;
  for (const Snapshot& other : catalog.snapshot()) {
    if (site.replica_id() != 0 && IsBackupIn(other, site.replica_id()) && other.state() != Snapshot::CREATING)
      backup = other;
  }
  if (backup.id() == 0 || backup.uploaded() ||
      backup.recovery_key_id() != net::RecoveryKeyId(site.keys.recovery)) {
    ASSIGN_OR_RETURN(backup, TakeBackupSnapshot(site, catalog, precondition));
    ASSIGN_OR_RETURN(catalog, client::ReadCatalog(site.client));
  }
  ASSIGN_OR_RETURN(catalog, WithHolds(site.client, std::move(catalog)));
  const auto complete = BackupsIn(catalog, site.replica_id());
  const Snapshot* base = !complete.empty() && CanBeBase(*complete.back(), backup) ? complete.back() : nullptr;
  const bool merges = site.retention(catalog.schedule()).has_hourly_backups();
  if (base != nullptr &&
      (StatusIn(catalog, site.replica_id()).needs_full() || (!merges && NeedsFullArchive(base->chain()))))
    base = nullptr;

  bool published = false;
  auto manifest = WriteArchive(site, settings, backup, base, progress, &published);
  // A request that has failed may still store the manifest, so the parts and the snapshot must then remain.
  if (!manifest && !published && site.replica_id() == 0) AbandonBackup(site, backup, published);
  if (!manifest) return manifest;
  const Status recorded = client::UpdateCatalog(site.client, [&](SnapshotCatalog& current) -> Status {
    Snapshot* entry = FindBackup(current, backup);
    const auto now = BackupsIn(current, site.replica_id());
    // ExpireBackups may be deleting an overtaken backup, or the base of one whose base is no longer the
    // newest.
    if (entry == nullptr || (!now.empty() && now.back()->backup_id() > backup.backup_id()) ||
        (base != nullptr && FindBackup(current, *base) == nullptr))
      return {Code::kStale, "another backup was created at the same time, and has replaced this one"};
    if (!now.empty() && now.front()->restored() && now.front()->first_own_backup_id() == 0)
      FindBackup(current, *now.front())->set_first_own_backup_id(backup.backup_id());
    NoteArchive(*manifest, base, entry);
    entry->set_digest(DigestOf(settings, catalog, SnapshotId(backup.id())));
    proto::BackupStatus& status = MutableStatusIn(current, site.replica_id());
    status.clear_error();
    if (base == nullptr) status.clear_needs_full();
    // Later deltas lack these objects too, until a drill copies them. That also clears the error.
    if (const uint64_t missing = site.copier != nullptr ? site.copier->missing_objects() : 0; missing > 0) {
      status.set_drill_error(fmt::format("the data store lacked {} of its objects", missing));
      status.set_drilled_ns(site.client.Now().ns);
      status.set_drill_due_ns(0);
    }
    return {};
  });
  // Another process may have continued and completed the same backup to a replica.
  if (recorded.code() == Code::kStale && site.replica_id() == 0) AbandonBackup(site, backup, published);
  RETURN_IF_ERROR(recorded);
  return manifest;
}

const Snapshot* FindBackupToMerge(const SnapshotCatalog& catalog, uint64_t replica_id,
                                  const Retention& retention, Timestamp now) {
  constexpr int64_t kHourNs = Duration(std::chrono::hours(1)).count();
  if (!retention.has_hourly_backups()) return nullptr;
  const auto complete = BackupsIn(catalog, replica_id);
  for (const Snapshot* backup : complete | std::views::reverse) {
    if (backup->merged() || !backup->has_chain()) break;
    if (backup->created_ns() / kHourNs < now.ns / kHourNs) return backup;
  }
  return nullptr;
}

Status MergeBackups(const BackupSite& site, const BackupProgress& progress) {
  ASSIGN_OR_RETURN(const SnapshotCatalog catalog, client::ReadCatalog(site.client));
  const Snapshot* backup =
      FindBackupToMerge(catalog, site.replica_id(), site.retention(catalog.schedule()), site.client.Now());
  if (backup == nullptr || backup->recovery_key_id() != net::RecoveryKeyId(site.keys.recovery)) return {};
  const Snapshot* base = FindMergeBase(catalog, *backup);
  if (base != nullptr && NeedsFullArchive(base->chain())) base = nullptr;
  ASSIGN_OR_RETURN(const proto::BackupSettings settings, CurrentSettings(site));
  bool published = false;
  ASSIGN_OR_RETURN(const auto manifest, WriteArchive(site, settings, *backup, base, progress, &published));
  return client::UpdateCatalog(site.client, [&](SnapshotCatalog& current) {
    if (Snapshot* entry = FindBackup(current, *backup)) {
      NoteArchive(manifest, base, entry);
      entry->set_merged(true);
    }
    return Status();
  });
}

std::set<uint32_t> FindExpired(const BackupSite& site, const SnapshotCatalog& catalog) {
  const auto complete = BackupsIn(catalog, site.replica_id());
  const std::set<uint64_t> needed = SelectBackupsWithSnapshot(site, catalog);
  std::set<uint32_t> expired;
  for (const Snapshot& snapshot : catalog.snapshot()) {
    if (!IsBackupIn(snapshot, site.replica_id()) || needed.contains(snapshot.backup_id())) continue;
    // The next backup overtakes an interrupted one. This limit applies if there is none.
    const bool abandoned = site.replica_id() == 0 && site.client.Now().ns - snapshot.created_ns() >
                                                         Duration(std::chrono::days(7)).count();
    if (abandoned || (!complete.empty() && snapshot.backup_id() < complete.back()->backup_id()))
      expired.insert(snapshot.id());
  }
  return expired;
}

// The snapshots are released even if the archives remain, because the catalog is limited. A restore notices
// if objects are missing.
Status ExpireBackups(const BackupSite& site) {
  ASSIGN_OR_RETURN(const SnapshotCatalog catalog, client::ReadCatalog(site.client));
  const std::set<uint32_t> expired = FindExpired(site, catalog);
  const Status deleted = DeleteUnneededArchives(site, catalog);
  RETURN_IF_ERROR(
      client::MarkDeleted(site.client, [&](const Snapshot& s) { return expired.contains(s.id()); }));
  return deleted;
}

}  // namespace curvefs::fs
