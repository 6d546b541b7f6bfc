// The control commands for snapshots, backups and clones.
#include <unistd.h>

#include <algorithm>

#include "client/assembly/file_system.h"
#include "client/commands/control_commands.h"
#include "client/features/buckets/foreign_check.h"
#include "client/features/maintenance/maintainer.h"
#include "client/features/snapshots/clone_tree.h"
#include "common/base/format.h"
#include "common/base/inode_number.h"
#include "common/base/log.h"

namespace curvefs::fs {
namespace {

BackupProgress CountReporter(ControlProgress& progress) {
  return [&progress](uint64_t done) {
    return progress.ReportPeriodically([done] { return ControlFields{{"done", done}}; });
  };
}

ControlFields SnapshotFields(const proto::Snapshot& snapshot) {
  return {{"name", snapshot.name()}, {"created_ns", static_cast<uint64_t>(snapshot.created_ns())}};
}

}  // namespace

ControlFields BackupFields(const ListedBackup& backup) {
  const auto& [id, manifest] = backup;
  if (manifest) {
    return {{"id", id},
            {"created_ns", static_cast<uint64_t>(manifest->created_ns())},
            {"inodes", manifest->inodes()},
            {"stored_bytes", manifest->stored_bytes()},
            {"incremental", manifest->base_id() != 0}};
  }
  ControlFields fields{{"id", id}, {"error", manifest.error().message()}};
  if (manifest.error().code() == Code::kNotFound) fields["incomplete"] = true;
  return fields;
}

Result<ControlFields> SnapshotCreate(FileSystem& fs, const ControlFields& arguments, ControlProgress&) {
  ASSIGN_OR_RETURN(const std::string name, Base64Decode(TextIn(arguments, "name")));
  RETURN_IF_ERROR(client::CheckSnapshotName(name));
  ASSIGN_OR_RETURN(const proto::Snapshot snapshot,
                   fs.maintainer().snapshots().Create(name, proto::Snapshot::MANUAL));
  return SnapshotFields(snapshot);
}

Result<ControlFields> SnapshotList(FileSystem& fs, const ControlFields&, ControlProgress& progress) {
  client::SnapshotClient& client = fs.maintainer().snapshots().client();
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(client));
  auto spaces =
      fs.live_root() == kRootInode ? client::MeasureSnapshots(client, catalog) : Fail(Code::kAccessDenied);
  // A mount of a directory cannot see the space.
  if (!spaces && spaces.error().code() != Code::kAccessDenied) return Fail(spaces.error());
  for (const proto::Snapshot& snapshot : catalog.snapshot()) {
    if (!client::IsVisible(snapshot)) continue;
    ControlFields fields = SnapshotFields(snapshot);
    if (spaces) {
      fields["retained_bytes"] = (*spaces)[SnapshotId(snapshot.id())].retained_bytes;
      fields["unique_bytes"] = (*spaces)[SnapshotId(snapshot.id())].unique_bytes;
    }
    RETURN_IF_ERROR(progress.Report(fields));
  }
  return ControlFields();
}

Result<ControlFields> SnapshotDelete(FileSystem& fs, const ControlFields& arguments,
                                     ControlProgress& progress) {
  ASSIGN_OR_RETURN(const std::string name, Base64Decode(TextIn(arguments, "name")));
  ASSIGN_OR_RETURN(const proto::Snapshot snapshot,
                   client::FindSnapshot(fs.maintainer().snapshots().client(), name));
  RETURN_IF_ERROR(fs.maintainer().snapshots().Delete(
      [&](const proto::Snapshot& other) { return other.id() == snapshot.id(); },
      [&] { return progress.cancelled(); }));
  return SnapshotFields(snapshot);
}

// With "present", compares with a temporary snapshot instead of "new".
Result<ControlFields> SnapshotDiff(FileSystem& fs, const ControlFields& arguments,
                                   ControlProgress& progress) {
  SnapshotService& service = fs.maintainer().snapshots();
  ASSIGN_OR_RETURN(const std::string old_name, Base64Decode(TextIn(arguments, "old")));
  ASSIGN_OR_RETURN(const std::string new_name, Base64Decode(TextIn(arguments, "new")));
  const bool present = FlagIn(arguments, "present");
  ASSIGN_OR_RETURN(const auto top, fs.snapshot_meta().OriginOf(fs.root()));
  ASSIGN_OR_RETURN(const proto::Snapshot from, client::FindSnapshot(service.client(), old_name));
  ASSIGN_OR_RETURN(const proto::Snapshot to, present ? service.Create("", proto::Snapshot::TEMPORARY)
                                                     : client::FindSnapshot(service.client(), new_name));
  const Status compared = client::DiffSnapshots(
      service.client(), top.inode, SnapshotId(from.id()), SnapshotId(to.id()),
      [&](char change, const std::string& path) {
        return progress.Report({{"change", std::string(1, change)}, {"path", Base64Encode(path)}});
      });
  if (present)
    RETURN_IF_ERROR(service.Delete([&](const proto::Snapshot& other) { return other.id() == to.id(); }));
  RETURN_IF_ERROR(compared);
  return ControlFields();
}

// Sets the fields of the schedule that are given, and returns all of them.
Result<ControlFields> SetSchedule(FileSystem& fs, const ControlFields& arguments, ControlProgress&) {
  SnapshotService& service = fs.maintainer().snapshots();
  BackupService& backups = fs.maintainer().backups();
  if (const Status s = backups.CheckStoresBackups(); !s.ok() && arguments.contains("backup_interval_s")) {
    // The interval also applies to the replica.
    ASSIGN_OR_RETURN(const BackupSite site, backups.Site({}));
    if (!site.settings.has_replica()) return Fail(s);
  }
  if (!arguments.empty()) {
    RETURN_IF_ERROR(service.UpdateSchedule([&](proto::SnapshotSchedule& s) {
      const auto count = [&](const char* name, uint32_t current) {
        return static_cast<uint32_t>(
            std::min<uint64_t>(FieldOr<uint64_t>(arguments, name, current), client::kMaxSnapshots));
      };
      s.set_hourly(count("hourly", s.hourly()));
      s.set_daily(count("daily", s.daily()));
      s.set_weekly(count("weekly", s.weekly()));
      s.set_backups(count("backups", s.backups()));
      if (arguments.contains("backup_interval_s"))
        s.set_backup_interval_s(NumberIn(arguments, "backup_interval_s"));
      if (arguments.contains("backup_retention_s")) s.clear_backups();
      if (arguments.contains("backup_retention_s") || arguments.contains("backups"))
        s.set_backup_retention_s(FieldOr<uint64_t>(arguments, "backup_retention_s",
                                                   kDefaultBackupRetention / std::chrono::seconds(1)));
    }));
    fs.maintainer().Wake();
  }
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(service.client()));
  const proto::SnapshotSchedule& s = catalog.schedule();
  const auto site = backups.Site(catalog);
  if (!site && site.error().code() != Code::kNotSupported) return Fail(site.error());
  const proto::BackupSettings settings = site ? site->settings : proto::BackupSettings();
  const Retention retention = RetentionOf(s, settings.incremental());
  const auto in_seconds = [](Duration time) { return static_cast<uint64_t>(time / std::chrono::seconds(1)); };
  const auto target = backups.CheckStoresBackups().ok() ? BackupService::kDataStore : BackupService::kReplica;
  return ControlFields{{"hourly", uint64_t{s.hourly()}},
                       {"daily", uint64_t{s.daily()}},
                       {"weekly", uint64_t{s.weekly()}},
                       {"backups", uint64_t{retention.count}},
                       {"backup_retention_s", retention.count != 0 ? 0 : in_seconds(retention.age)},
                       {"backup_interval_s", in_seconds(backups.Interval(target, s, settings))},
                       {"incremental", settings.incremental()}};
}

Result<ControlFields> BackupCreate(FileSystem& fs, const ControlFields&, ControlProgress& progress) {
  Maintainer& maintainer = fs.maintainer();
  RETURN_IF_ERROR(maintainer.snapshots().CheckWritable());
  RETURN_IF_ERROR(fs.vfs().SyncFs());
  // A scheduled backup can complete at the same time.
  Result<proto::BackupManifest> manifest = Fail(Code::kStale);
  for (int attempt = 0; attempt < 5 && !manifest && manifest.error().code() == Code::kStale; ++attempt)
    manifest = maintainer.backups().BackUp(BackupService::kDataStore, CountReporter(progress));
  if (!manifest) return Fail(manifest.error());
  if (const Status s =
          client::PurgeSnapshots(maintainer.snapshots().client(), [&] { return progress.cancelled(); });
      !s.ok())
    LogWarning("failed to release the space of old backups; will retry", {{"error", s}});
  return BackupFields({manifest->id(), manifest});
}

// Reports each backup, or only the one with "id". With "verify", also reads it. A bad one has the field
// "error".
Result<ControlFields> BackupList(FileSystem& fs, const ControlFields& arguments, ControlProgress& progress) {
  BackupService& service = fs.maintainer().backups();
  RETURN_IF_ERROR(service.CheckStoresBackups());
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog,
                   client::ReadCatalog(fs.maintainer().snapshots().client()));
  ASSIGN_OR_RETURN(const BackupSite site, service.Site(catalog));
  ASSIGN_OR_RETURN(const auto backups, ListBackups(site.store));
  for (const auto& [id, manifest] : backups) {
    if (FieldOr<uint64_t>(arguments, "id", id) != id) continue;
    ControlFields fields = BackupFields({id, manifest});
    fields["protected"] = std::ranges::any_of(catalog.snapshot(), [&](const proto::Snapshot& s) {
      return s.backup_id() == id && s.replica_id() == 0 && s.state() != proto::Snapshot::DELETING;
    });
    if (FlagIn(arguments, "verify")) {
      const auto verified =
          manifest ? VerifyBackup(site.store, fs.buckets(), id, site.keys, CountReporter(progress))
                   : Fail(manifest.error());
      const Status s = verified ? verified->missing : verified.error();
      if (manifest && s.code() != Code::kCorrupt) RETURN_IF_ERROR(s);
      if (!s.ok()) fields["error"] = s.message();
      if (FlagIn(fields, "protected") && !FlagIn(fields, "incomplete") && progress.opened_for_writing() &&
          fs.maintainer().snapshots().CheckWritable().ok()) {
        const Status result = verified && !s.ok() ? Status(Code::kNotFound, s.message()) : s;
        if (const Status recorded = service.RecordVerification(0, id, result); !recorded.ok())
          LogWarning("failed to record the verification of a backup", {{"backup", id}, {"error", recorded}});
      }
    }
    RETURN_IF_ERROR(progress.Report(fields));
  }
  return ControlFields();
}

Result<ControlFields> CloneCommand(FileSystem& fs, const ControlFields& arguments,
                                   ControlProgress& progress) {
  ASSIGN_OR_RETURN(const uint64_t inodes,
                   CloneTree(*fs.snapshot_meta().CopyWithPrivileges(), fs.maintainer().snapshots().client(),
                             fs.vfs(), InodeIdOf(NumberIn(arguments, "source"), fs.root()),
                             InodeIdOf(NumberIn(arguments, "parent"), fs.root()), TextIn(arguments, "name"),
                             CountReporter(progress)));
  return ControlFields{{"inodes", inodes}};
}

}  // namespace curvefs::fs
