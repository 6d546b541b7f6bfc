#include "client/features/backup/replica.h"

#include <algorithm>
#include <unordered_map>

#include "client/features/backup/backup_reader.h"
#include "common/net/recovery_key.h"

namespace curvefs::fs {
namespace {

// Waits until no backup that has begun by now is in progress, or until a later one is complete.
Status AwaitReplicaBackups(const BackupSite& site, const BackupProgress& progress) {
  const SteadyTime until = Clock::System().Steady() + std::chrono::minutes(10);
  for (std::optional<uint32_t> awaited;; SleepFor(std::chrono::milliseconds(500))) {
    ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(site.client));
    uint32_t begun = 0, complete = 0;
    for (const proto::Snapshot& snapshot : catalog.snapshot()) {
      if (snapshot.replica_id() != site.replica_id()) continue;
      if (snapshot.state() != proto::Snapshot::DELETING) begun = std::max(begun, snapshot.id());
      if (snapshot.uploaded()) complete = std::max(complete, snapshot.id());
    }
    if (!awaited) awaited = begun;
    if (complete >= *awaited) return {};
    if (Clock::System().Steady() >= until)
      return {Code::kBusy, "a backup to the replica is still in progress"};
    RETURN_IF_ERROR(progress(0));
  }
}

}  // namespace

Status ObjectCopier::SleepUntil(SteadyTime time) {
  for (SteadyTime now; (now = Clock::System().Steady()) < time;) {
    RETURN_IF_ERROR(options_.check_cancelled());
    SleepFor(std::min<Duration>(time - now, std::chrono::milliseconds(200)));
  }
  return options_.check_cancelled();
}

// Returns false if the source lacks the object.
Result<bool> ObjectCopier::CopyObject(store::ObjectName name, const meta::ChunkRecord& extent) {
  RETURN_IF_ERROR(options_.check_cancelled());
  // A hostile client can state any digest for an object, so that must not decide about the replica's copy.
  const auto present = replica_.Stat(name);
  if (present) return true;
  if (present.error().code() == Code::kCorrupt) {
    RETURN_IF_ERROR(replica_.Delete(name));
  } else if (present.error().code() != Code::kNotFound) {
    return Fail(present.error());
  }
  RETURN_IF_ERROR(
      SleepUntil(limiter_.Charge(std::min(extent.object_size, kMaxObjectData), Clock::System().Steady())));
  name.location = extent.location;
  auto bytes = source_.ReadWhole(name, extent.digest);
  while (!bytes && bytes.error().code() == Code::kNotFound &&
         Clock::System().Steady() < options_.await_until) {
    RETURN_IF_ERROR(SleepUntil(Clock::System().Steady() + std::chrono::seconds(1)));
    bytes = source_.ReadWhole(name, extent.digest);
  }
  if (!bytes && (bytes.error().code() == Code::kNotFound || bytes.error().code() == Code::kCorrupt))
    return false;
  if (!bytes) return Fail(bytes.error());
  name.location = {};
  const size_t size = (*bytes)->size();
  RETURN_IF_ERROR(StatusOnly(replica_.Put(name, BufferList{BufferSlice(*std::move(bytes), 0, size)})));
  copied_bytes_ += size;
  return true;
}

Status ObjectCopier::Copy(std::vector<meta::ChunkRecord> extents) {
  const auto name_of = [&](const meta::ChunkRecord& extent) {
    return store::ObjectName{extent.object_id, extent.block, extent.compaction, options_.object_fs,
                             extent.object_inode};
  };
  // No file refers to the objects of a backup, unless a client has forged the extent.
  std::erase_if(extents,
                [&](const meta::ChunkRecord& extent) { return store::IsBackupObject(name_of(extent)); });
  std::ranges::sort(extents, {}, name_of);
  extents.erase(std::ranges::unique(extents, {}, name_of).begin(), extents.end());
  std::vector<store::ObjectName> names(extents.size());
  RETURN_IF_ERROR(loop_.RunUntilError(extents.size(), [&](size_t i) -> Status {
    ASSIGN_OR_RETURN(const bool copied, CopyObject(name_of(extents[i]), extents[i]));
    if (copied) names[i] = name_of(extents[i]);
    missing_ += !copied;
    return {};
  }));
  std::erase(names, store::ObjectName());
  return replica_.Sync(names);
}

// An object in the listing was copied for a backup that had begun by then. Once that backup is complete, an
// archive refers to the object if any later backup can.
Result<uint64_t> SweepReplica(const BackupSite& site, const BackupProgress& progress) {
  constexpr size_t kDeletionsAtOnce = 1'000;
  kv::ScratchMemory scratch;
  std::pmr::unordered_multimap<uint64_t, store::ObjectName> unneeded(&scratch);
  RETURN_IF_ERROR(site.store.List(ObjectId(0), [&](const store::ObjectName& name) {
    if (!store::IsBackupObject(name)) unneeded.emplace(name.object_id.value, name);
    return !store::IsBackupObject(name);
  }));
  RETURN_IF_ERROR(AwaitReplicaBackups(site, progress));
  ASSIGN_OR_RETURN(const std::vector<Archive> archives, ListArchives(site.store));
  std::map<uint64_t, Timestamp> created;
  for (const Archive& archive : archives) {
    if (archive.has_manifest()) created[archive.id] = TimeOfBackup(archive.id);
  }
  if (created.empty()) return 0;
  const uint64_t oldest = *SelectRetained(created, site.retention({}), site.client.Now()).begin();
  // Each later backup consists of the records of the oldest one, and of those in the later archives.
  const auto mark = [&](std::string_view key, std::optional<std::string_view> value) {
    if (const auto extent = meta::ExtentInRecord(key, value.value_or("")))
      unneeded.erase(extent->object_id.value);
    return Status();
  };
  ASSIGN_OR_RETURN(const auto reader, BackupReader::Open(site.store, archives, oldest, site.keys,
                                                         {.with_fork = [](const auto&) { return true; }}));
  RETURN_IF_ERROR(reader->Scan(progress, mark));
  for (const Archive& archive : archives) {
    if (archive.id <= oldest || !archive.has_manifest()) continue;
    ASSIGN_OR_RETURN(const proto::BackupManifest manifest, ReadManifest(site.store, archive));
    RETURN_IF_ERROR(AuthenticateBackup(manifest, site.keys));
    for (int i = 0; i < manifest.part_digest_size(); ++i) {
      RETURN_IF_ERROR(progress(0));
      RETURN_IF_ERROR(ReadPart(site.store, archive, manifest, site.keys, i, mark));
    }
  }
  std::vector<store::ObjectName> batch;
  for (const auto& [id, name] : unneeded) {
    batch.push_back(name);
    if (batch.size() == kDeletionsAtOnce) RETURN_IF_ERROR(site.store.DeleteMany(std::exchange(batch, {})));
  }
  RETURN_IF_ERROR(site.store.DeleteMany(batch));
  return unneeded.size();
}

}  // namespace curvefs::fs
