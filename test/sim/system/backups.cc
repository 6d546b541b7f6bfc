// Backups and the replica: their schedule during a run, and their restore at its end.
#include "client/assembly/backup_settings.h"
#include "client/features/backup/support_test.h"
#include "client/features/maintenance/maintainer.h"
#include "common/base/format.h"
#include "test/sim/system/data_store.h"
#include "test/sim/system/system.h"
#include "tools/admin/access.h"
#include "tools/admin/file_systems.h"
#include "tools/admin/replicas.h"

namespace curvefs::sim {
namespace {

const fs::ObjectsOptions kReplicaStore{.data = "s3://bucket/replica", .s3_endpoint = "http://store"};

Status TakeBackup(System& system, Mount& mount) {
  const os::Time begin = os::Now();
  ASSIGN_OR_RETURN(const fs::ControlFields backup, mount.Command("backup_create"));
  const uint64_t id = fs::NumberIn(backup, "id");
  for (const auto& [other, taken] : system.backups) {
    if (other >= id && taken.end < begin) os::Abort("wrong order: a restore would prefer an earlier backup");
  }
  system.backups[id] = {begin, os::Now()};
  return {};
}

std::set<uint32_t> TakeSnapshotIds(fs::Records& records, FsId fs) {
  proto::SnapshotCatalog catalog;
  CURVEFS_CHECK(catalog.ParseFromString(records.extract(meta::CatalogKey(fs)).mapped()));
  std::set<uint32_t> ids;
  for (const proto::Snapshot& snapshot : catalog.snapshot()) ids.insert(snapshot.id());
  return ids;
}

// Compares a random backup with a new full archive of its snapshot. Either may expire meanwhile.
Status CompareWithFullArchive(fs::FileSystem& file_system) {
  using enum meta::KeyKind;
  client::SnapshotClient& client = file_system.maintainer().snapshots().client();
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(client));
  const auto backups = fs::BackupsIn(catalog, 0);
  if (backups.empty()) return {};
  const proto::Snapshot& backup = *backups[os::Below(backups.size())];
  ASSIGN_OR_RETURN(const fs::BackupSite site, file_system.maintainer().backups().Site(catalog));
  auto stored = fs::RestoredRecords(site.store, site.keys, backup.backup_id());
  auto full = fs::RecordsOfFullArchive(site, backup);
  if (!stored || !full) return {};
  // The later archive can have more sources, and a snapshot that was still being created.
  const FsId fs = client.context().fs;
  // Sweeps change the versions that no snapshot reads.
  const bool same_snapshots = TakeSnapshotIds(*stored, fs) == TakeSnapshotIds(*full, fs) &&
                              !scenario().Enables("directory_snapshots", 2);
  std::vector<std::pair<std::string, std::string>> differences;
  std::ranges::set_symmetric_difference(*stored, *full, std::back_inserter(differences));
  for (const auto& [key, value] : differences) {
    const meta::KeyKind kind = meta::KindOfKey(key);
    if (kind == kSource && !stored->contains(key)) continue;
    if (!same_snapshots && (kind == kMarker || kind == kVersion || kind == kPin || kind == kRetained))
      continue;
    os::Abort(fmt::format("wrong backup: {} differs from a full archive in the record {}, which {}",
                          backup.backup_id(), HexEncode(key),
                          !stored->contains(key) ? "it lacks"
                          : full->contains(key)  ? "has another value"
                                                 : "it should not have"));
  }
  os::Count(backup.chain().deltas() > 0 ? "checked: deltas equal a full archive" : "checked: full archive");
  if (backup.merged() && backup.chain().deltas() > 0) os::Count("reached: merged deltas");
  return {};
}

Status ChangeStandaloneSettings(System& system, const std::function<Status(proto::BackupSettings&)>& change) {
  Mount& mount = *system.mounts.front();
  return mount.Call("change the replica", [&](fs::FileSystem& file_system) -> Status {
    ASSIGN_OR_RETURN(auto settings, fs::ReadBackupSettings(mount.disk, system.deployment.source));
    fs::DescribeImage(file_system.dir()->description(), settings.mutable_image());
    RETURN_IF_ERROR(change(settings));
    settings.clear_image();
    return fs::WriteBackupSettings(mount.disk, system.deployment.source, settings);
  });
}

Status AddReplica(System& system) {
  const Deployment& d = system.deployment;
  const Duration retention = scenario().Choose("replica_retention_s", {10, 86'400}) * 1s;
  if (!scenario().standalone())
    return d.Administer(fmt::format("replica add fs {} --s3-endpoint http://store --keep {}s",
                                    *kReplicaStore.data, retention / 1s));
  return ChangeStandaloneSettings(system, [&](proto::BackupSettings& settings) {
    return admin::PrepareReplica({kReplicaStore, retention}, *d.store.data, &settings);
  });
}

// Restores the backup into the cluster, or on a host of its own. The result does not own its data store.
Mount& Restore(const System& system, const tools::OpenedBackup& backup, const fs::ObjectsOptions& store,
               Deployment* copy) {
  static int copies = 0;
  const std::string name = fmt::format("copy{}", ++copies);
  const fs::BackupReader& reader = *backup.verified.reader;
  tools::Original original{.image = reader.image(), .backup = &reader};
  original.settings.set_incremental(true);
  copy->store = store;
  auto* mount = new Mount(name, *copy);
  // The first attempt may be interrupted.
  uint64_t steps_left = os::Chance(0.3) ? os::Below(reader.steps()) : UINT64_MAX;
  original.progress = [&](uint64_t) { return steps_left-- == 0 ? Code::kInterrupted : Code::kOk; };
  const auto until_complete = [&](const std::function<Status()>& import) {
    Status status = import();
    if (status == Code::kInterrupted) {
      os::Count("reached: an interrupted restore continues");
      os::Sleep(os::Between(1ms, 10s));
      status = import();
    }
    Must(status, "restore " + name);
  };
  if (system.deployment.servers.empty() || os::Chance(0.7)) {
    copy->servers.clear();
    copy->source = "/" + name;
    original.description.url =
        Must(fs::ResolveStoreUrl({}, /*fresh=*/true, store, copy->source), "name the store");
    until_complete([&] { return tools::ImportStandalone(mount->disk, copy->source, original); });
    return *mount;
  }
  admin::Cluster cluster = copy->Connect();
  copy->source = fmt::format("mds://{}/{}", copy->mds_addresses, name);
  if (Must(admin::CreateFsForImport(cluster, name, original.image, store, reader.manifest().id(), true),
           "create " + name)
          .require_token())
    copy->access.token =
        Must(admin::CreateToken(cluster, name, {.serve_cache = true}), "create a token").secret;
  until_complete([&] { return tools::ImportIntoCluster(copy->source, copy->access, original); });
  Must(admin::FinishRestore(cluster, name, backup.settings), "finish the restore");
  return *mount;
}

void CheckCopy(System& system, const tools::OpenedBackup& backup, const fs::ObjectsOptions& store,
               System::Interval taken, bool takes_over) {
  auto* copy = new Deployment(system.deployment);
  Mount& mount = Restore(system, backup, store, copy);
  const tools::FsckOptions options{.deep = true, .secret = copy->codecs.secret};
  CheckFindings(Must(copy->servers.empty() ? tools::Fsck(mount.disk, copy->source, options)
                                           : tools::RunClusterFsck(copy->source, copy->access, options),
                     "check a restored file system"));
  if (takes_over)
    Must(copy->servers.empty() ? fs::TakeOverStore(mount.disk, copy->source)
                               : tools::TakeOverClusterStore(copy->source, copy->access),
         "take over the store");
  mount.Start();
  Must(system.Verify({.mount = mount, .begin = taken.begin, .end = taken.end, .after_crash = true}),
       "read a restored file system");
  for (const auto& [name, type] : Must(mount.List(".snapshots"), "list the restored snapshots")) {
    const auto known = system.snapshots.find(name);
    if (known == system.snapshots.end()) continue;
    Must(system.Verify({mount, ".snapshots/" + name + "/", known->second.begin, known->second.end}),
         "read a restored snapshot");
    os::Count("checked: restored snapshot");
  }
  for (const auto& [name, time] : system.directory_snapshots) {
    const auto source = mount.InodeNumber(fmt::format("{}/.snapshots/{}", kWorkDirectory, name));
    if (!source && time.end < taken.begin) os::Abort("wrong backup: it lacks the snapshot " + name);
    if (!source || !mount.MakeDirectory(name).ok()) continue;
    const uint64_t parent = Must(mount.InodeNumber(name), "find " + name);
    // The copy may exceed a quota, or lack imported data.
    if (!mount.Command("clone",
                       {{"source", *source}, {"parent", parent}, {"name", std::string(kWorkDirectory)}}))
      continue;
    Must(system.Verify({mount, name + "/", time.begin, time.end}), "read a restored snapshot of a directory");
    os::Count("checked: restored snapshot of a directory");
  }
  Must(mount.Unmount(), "unmount a restored file system");
  os::Count(store.data == kReplicaStore.data ? "checked: restored replica" : "checked: restored file system");
}

// The servers date the backups. Their clocks are ahead by at most 100 ms, but a mount estimates their time.
System::Interval TimeOf(const System& system, const proto::BackupManifest& manifest) {
  if (const auto known = system.backups.find(manifest.id());
      known != system.backups.end() && manifest.replica_retention_s() == 0)
    return known->second;
  const os::Time created = Duration(manifest.created_ns()) - os::kWallClockAtStart;
  // While the servers are down, that estimate drifts by up to 5 %.
  const bool drifts = scenario().Enables("clock_drift", 2) && scenario().server_faults();
  const Duration error = 2s + (drifts ? created / 20 : 0s);
  return {scenario().wrong_clocks() ? 0s : std::max<os::Time>(created - error, 0s), os::Now()};
}

void CheckBackupsIn(System& system, const fs::ObjectsOptions& store) {
  const Deployment& original = system.deployment;
  const bool is_replica = store.data == kReplicaStore.data;
  tools::OpenBackupOptions options{.store = store,
                                   .secret = original.codecs.secret,
                                   .allow_missing_objects = true,
                                   .progress = [](uint64_t) { return Status(); }};
  if (!original.access.token.empty()) {
    admin::Cluster cluster = original.Connect();
    options.recovery_key =
        Must(admin::UpdateRecoveryKey(cluster, Deployment::kFsName, {}), "get the recovery key");
  }
  const auto objects = Must(fs::OpenStoreOfUnknownFs(Disk::Posix(), store), "open the store");
  auto backups = Must(fs::ListBackups(*objects), "list the backups");
  std::erase_if(backups, [](const auto& b) { return !b.manifest && b.manifest.error() == Code::kNotFound; });
  if (is_replica ? backups.empty()
                 : !system.backups.empty() &&
                       (backups.empty() || backups.back().id < system.backups.rbegin()->first))
    os::Abort("the newest backup is missing");
  for (const fs::ListedBackup& listed : backups) {
    const bool newest = &listed == &backups.back();
    if (!newest && os::Below(backups.size()) > 1) continue;
    options.id = listed.id;
    const auto backup = Must(tools::OpenBackup(Disk::Posix(), options), "open a backup");
    if (const Status& missing = backup.verified.missing; !missing.ok() && !IsUnversioned(missing.message())) {
      // A drill adds the objects that were uploaded late only to the replica's newest backup.
      if (is_replica ? !newest && scenario().writeback() : System::lost_pending_uploads) continue;
      // An expired backup stays in the list until there is a new one.
      if (is_replica && !newest &&
          os::Now() - TimeOf(system, *(&listed + 1)->manifest).begin >
              listed.manifest->replica_retention_s() * 1s)
        continue;
      os::Abort("a backup lacks data: " + missing.message());
    }
    const System::Interval taken = is_replica && newest ? System::Interval{system.replicated_at, os::Now()}
                                                        : TimeOf(system, *listed.manifest);
    CheckCopy(system, backup, store, taken, /*takes_over=*/newest);
  }
}

}  // namespace

bool IsUnversioned(const std::string& message) {
  return message.contains(fmt::format("the imported object s3://bucket/{}/", kUnversionedPrefix));
}

void StartBackups(System& system) {
  if (scenario().replica()) {
    Must(AddReplica(system), "add a replica");
    system.has_replica = true;
  }
  if (scenario().store() != Scenario::kS3 || !scenario().Enables("backups", 2)) return;
  fs::ControlFields schedule{
      {"backup_interval_s", static_cast<uint64_t>(scenario().Choose("backup_interval_s", {3, 10, 60}))}};
  if (scenario().Enables("few_backups", 3)) schedule["backups"] = uint64_t{2};
  Must(StatusOnly(system.mounts.front()->Command("schedule", schedule)), "set the schedule");
  system.Repeat("backup", 20s, [&system] {
    Mount& mount = system.RandomFullMount();
    CheckCommand(os::Chance(0.5) ? TakeBackup(system, mount)
                                 : mount.Call("compare a backup", &CompareWithFullArchive));
  });
}

void AwaitReplica(System& system) {
  system.replicated_at = os::Now();
  // An interrupted drill is repeated after ten minutes.
  Eventually("replicate all changes", 15min, [&] {
    return system.mounts.front()->Call("examine the replica", [](fs::FileSystem& file_system) -> Status {
      ASSIGN_OR_RETURN(const auto catalog,
                       client::ReadCatalog(file_system.maintainer().snapshots().client()));
      ASSIGN_OR_RETURN(fs::BackupSite site, file_system.maintainer().backups().Site(catalog));
      site.in_replica = true;
      const auto complete = fs::BackupsIn(catalog, site.replica_id());
      const proto::BackupStatus& status = fs::StatusIn(catalog, site.replica_id());
      if (complete.empty() || fs::HasChangedSince(site, catalog, *complete.back()).value_or(true))
        return {Code::kBusy, "the replica lags: " + status.error()};
      return status.drilled_ns() != 0 && status.drill_due_ns() != 0 && status.drill_error().empty()
                 ? Status()
                 : Status(Code::kBusy, "no drill has passed: " + status.drill_error());
    });
  });
}

void RemoveReplica(System& system) {
  system.has_replica = false;
  Must(scenario().standalone() ? ChangeStandaloneSettings(system,
                                                          [](proto::BackupSettings& settings) {
                                                            settings.clear_replica();
                                                            return Status();
                                                          })
                               : system.deployment.Administer("replica remove fs"),
       "remove the replica");
}

// The service would expire backups during the checks.
void CheckBackups(System& system) {
  for (Host* host : system.deployment.servers) {
    if (host->machine.name == "maintenance") host->Kill(1h);
  }
  if (system.has_replica) CheckBackupsIn(system, kReplicaStore);
  if (scenario().store() == Scenario::kS3) CheckBackupsIn(system, system.deployment.store);
}

}  // namespace curvefs::sim
