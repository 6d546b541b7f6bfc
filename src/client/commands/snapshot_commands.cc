// The control commands for snapshots, rollbacks, backups and clones.
#include <absl/cleanup/cleanup.h>
#include <unistd.h>

#include <algorithm>
#include <ctime>
#include <ranges>

#include "client/assembly/file_system.h"
#include "client/commands/control_commands.h"
#include "client/features/buckets/foreign_check.h"
#include "client/features/maintenance/maintainer.h"
#include "client/features/snapshots/clone_tree.h"
#include "client/features/snapshots/rollback.h"
#include "client/meta/walk_tree.h"
#include "client/vfs/permissions.h"
#include "common/base/format.h"
#include "common/base/inode_number.h"
#include "common/base/log.h"
#include "common/base/printable.h"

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

// Returns the directory that the argument "inode" names, or else the root.
Result<InodeId> DirectoryOperand(FileSystem& fs, const ControlFields& arguments) {
  const InodeId id =
      arguments.contains("inode") ? InodeIdOf(NumberIn(arguments, "inode"), fs.root()) : fs.root();
  if (id == kSnapshotsDirectory || fs.meta().IsView(id) || client::IsTrashInode(id))
    return Fail(Code::kInvalid, "give a directory of the live file system or of one snapshot");
  ASSIGN_OR_RETURN(const meta::Inode dir, fs.meta().GetInode(id));
  if (!dir.is_dir()) return Fail(Code::kNotDirectory);
  return id;
}

// Returns the real id of the directory in the snapshot that corresponds to `dir`, or 0. That is `dir` itself
// if it existed then. Otherwise its path decides, from the closest ancestor that existed.
Result<InodeId> FindCounterpart(client::SnapshotMeta& meta, const proto::Snapshot& snapshot, InodeId dir) {
  const SnapshotId id(snapshot.id());
  InodeId ancestor = dir;
  Result<meta::Inode> found;
  int depth = 0;
  for (;; ++depth) {
    ASSIGN_OR_RETURN(const auto origin, meta.OriginOf(ancestor));
    found = meta.FindDirectory(id, origin.inode);
    if (found) break;
    if (found.error().code() != Code::kNotFound) return Fail(found.error());
    if (IsSnapshotInode(dir) || ancestor == meta.root() || depth == meta::kMaxAncestorWalk) return InodeId();
    ASSIGN_OR_RETURN(const meta::Inode inode, meta.GetInode(ancestor));
    ancestor = inode.parent;
  }
  if (depth == 0) return found->id;
  const std::string path = PathOf(meta, dir).value_or("");
  if (!path.starts_with('/') || path.ends_with('/') || path.contains("//") ||
      std::ranges::count(path, '/') < depth)
    return Fail(Code::kBusy, "the directory has just been moved or removed");
  size_t below = path.size();
  for (; depth > 0; --depth) below = path.rfind('/', below - 1);
  const auto resolved = ResolveDirectory(meta, meta.Present(id, found->id), path.substr(below));
  if (!resolved && resolved.error().code() != Code::kNotFound &&
      resolved.error().code() != Code::kNotDirectory)
    return resolved;
  ASSIGN_OR_RETURN(const auto origin, meta.OriginOf(resolved.value_or(InodeId())));
  return origin.inode;
}

Status ReportChanges(const TreeDiff& diff, ControlProgress& progress) {
  struct Line {
    std::string path;
    size_t kind;  // An index into kKinds, which has the order of the lines for one path.
    const TreeChange* change;
    auto operator<=>(const Line&) const = default;
  };
  constexpr std::string_view kKinds = "-R+M";
  std::vector<Line> lines;
  for (const TreeChange& change : diff.changes) {
    const std::string path =
        change.after.inode ? diff.PathAfter(change.after) : diff.PathBefore(change.before);
    if (change.renamed) lines.push_back({path, kKinds.find('R'), &change});
    if (change.modified || !change.renamed)
      lines.push_back({path, kKinds.find(change.modified ? 'M' : change.after.inode ? '+' : '-'), &change});
  }
  std::ranges::sort(lines);
  for (const auto& [path, kind, change] : lines) {
    ControlFields fields{{"change", std::string(1, kKinds[kind])},
                         {"path", Base64Encode(path)},
                         {"directory", (change->after.inode ? change->after : change->before).is_dir()}};
    if (kKinds[kind] == 'R') fields["old_path"] = Base64Encode(diff.PathBefore(change->before));
    RETURN_IF_ERROR(progress.Report(fields));
  }
  return {};
}

void DeleteUnneeded(SnapshotService& service, const proto::Snapshot& snapshot) {
  if (const Status s = service.Delete([&](const auto& other) { return other.id() == snapshot.id(); });
      !s.ok())
    LogWarning("failed to delete a snapshot that a command has taken for itself", {{"error", s}});
}

Result<proto::Snapshot> CreateUndoSnapshot(SnapshotService& service) {
  const time_t seconds = service.client().Now().sec();
  tm parts{};
  char text[64];
  const std::string name(text, std::strftime(text, sizeof text, "before-rollback-%Y-%m-%d-%H%M%S",
                                             ::gmtime_r(&seconds, &parts)));
  for (int attempt = 1;; ++attempt) {
    auto created =
        service.Create(attempt == 1 ? name : fmt::format("{}-{}", name, attempt), proto::Snapshot::MANUAL);
    if (created || created.error().code() != Code::kExists) return created;
  }
}

Status DescribeIncompleteRollback(client::SnapshotClient& client, const proto::Snapshot& target,
                                  const proto::Snapshot& undo, const Status& cause) {
  const std::string how_to_undo = fmt::format("roll back to the snapshot '{}' to undo it", undo.name());
  const auto now = client::FindSnapshot(client, target.name());
  if (now ? now->id() != target.id() : now.error().code() == Code::kNotFound)
    return {Code::kNotFound, "the snapshot was deleted, so the rollback is incomplete; " + how_to_undo};
  return {
      cause.code(),
      fmt::format("{}; the rollback is incomplete: {}repeat the command to finish it, or {}",
                  cause.message().empty() ? cause.ToString() : cause.message(),
                  IsOutOfSpace(cause.code()) ? "raise the quota or free space, and then " : "", how_to_undo)};
}

// A copy retains the owner, the group and the privileges, so it must be a file that `user` could create.
Status CheckUserMayCopy(client::MetaClient& meta, const vfs::Identity& user, const meta::Inode& inode) {
  if (inode.uid != user.uid || !user.IsMemberOf(inode.gid))
    return {
        Code::kAccessDenied,
        fmt::format("the source has an entry that belongs to {}:{}; only root can clone the files of other "
                    "users and groups",
                    inode.uid, inode.gid)};
  bool privileged = S_ISCHR(inode.mode) || S_ISBLK(inode.mode);
  if ((inode.flags & meta::kHasXattrs) != 0) {
    ASSIGN_OR_RETURN(const std::string names, meta.Execute(meta::ListXattrsOp{inode.id}));
    for (const auto part : names | std::views::split('\0')) {
      const std::string_view name(part.begin(), part.end());
      privileged |= name.starts_with("security.") || name.starts_with("trusted.");
    }
  }
  if (!privileged) return {};
  return {
      Code::kAccessDenied,
      "the source has a device, or an attribute named security.* or trusted.*, which only root can clone"};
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
  ASSIGN_OR_RETURN(const InodeId dir, DirectoryOperand(fs, arguments));
  ASSIGN_OR_RETURN(const proto::Snapshot from, client::FindSnapshot(service.client(), old_name));
  ASSIGN_OR_RETURN(const proto::Snapshot to, present ? service.Create("", proto::Snapshot::TEMPORARY)
                                                     : client::FindSnapshot(service.client(), new_name));
  const absl::Cleanup release = [&] {
    if (present) DeleteUnneeded(service, to);
  };
  ASSIGN_OR_RETURN(const InodeId before, FindCounterpart(fs.snapshot_meta(), from, dir));
  ASSIGN_OR_RETURN(const InodeId after, FindCounterpart(fs.snapshot_meta(), to, dir));
  if (!before && !after) return Fail(Code::kNotFound, "the directory is in neither of the snapshots");
  ASSIGN_OR_RETURN(const TreeDiff diff,
                   DiffTrees(fs.snapshot_meta(), service.client(), fs.vfs().admin().data(),
                             {SnapshotId(from.id()), before}, {SnapshotId(to.id()), after}, /*only=*/"",
                             [&] { return progress.CheckCancelled(); }));
  RETURN_IF_ERROR(ReportChanges(diff, progress));
  return ControlFields();
}

// Restores the directory "inode", or only its entry "entry", from the snapshot "name". Returns the number of
// "changes", and the snapshot "undo" if there are any. It also reports both before the first change. With
// "dry_run", reports the changes instead.
Result<ControlFields> SnapshotRollback(FileSystem& fs, const ControlFields& arguments,
                                       ControlProgress& progress) {
  SnapshotService& service = fs.maintainer().snapshots();
  ASSIGN_OR_RETURN(const std::string name, Base64Decode(TextIn(arguments, "name")));
  ASSIGN_OR_RETURN(const std::string entry, Base64Decode(TextIn(arguments, "entry")));
  ASSIGN_OR_RETURN(const InodeId dir, DirectoryOperand(fs, arguments));
  if (IsSnapshotInode(dir)) return Fail(Code::kReadOnly, "a snapshot cannot be modified; give the live path");
  ASSIGN_OR_RETURN(const proto::Snapshot target, client::FindSnapshot(service.client(), name));
  const auto meta = fs.snapshot_meta().CopyWithPrivileges();
  ASSIGN_OR_RETURN(const InodeId top, FindCounterpart(*meta, target, dir));
  Status found = top ? Code::kOk : Code::kNotFound;
  if (arguments.contains("entry")) RETURN_IF_ERROR(meta::CheckName(entry));
  if (top && !entry.empty())
    found = StatusOnly(meta->Lookup(meta->Present(SnapshotId(target.id()), top), entry));
  if (found.code() == Code::kNotFound)
    return Fail(Code::kNotFound, fmt::format("the snapshot '{}' does not have this path", ToPrintable(name)));
  RETURN_IF_ERROR(found);

  const bool dry_run = FlagIn(arguments, "dry_run");
  ASSIGN_OR_RETURN(const proto::Snapshot present,
                   dry_run ? service.Create("", proto::Snapshot::TEMPORARY) : CreateUndoSnapshot(service));
  bool has_begun = false;
  const absl::Cleanup release = [&] {
    if (!has_begun) DeleteUnneeded(service, present);
  };
  RETURN_IF_ERROR(StatusOnly(meta->FindDirectory(SnapshotId(present.id()), dir)));
  // The mount's own object presents the files whose data is read, because the data cache uses it.
  ASSIGN_OR_RETURN(const TreeDiff diff,
                   DiffTrees(fs.snapshot_meta(), service.client(), fs.vfs().admin().data(),
                             {SnapshotId(present.id()), dir}, {SnapshotId(target.id()), top}, entry,
                             [&] { return progress.CheckCancelled(); }));
  ControlFields result{{"changes", uint64_t{diff.changes.size()}}};
  if (dry_run) RETURN_IF_ERROR(ReportChanges(diff, progress));
  RETURN_IF_ERROR(CheckCanRollBack(service.client(), SnapshotId(present.id()), diff));
  if (dry_run) return result;
  if (!diff.changes.empty()) {
    // If the sender is killed, its user still needs this name.
    result["undo"] = present.name();
    RETURN_IF_ERROR(progress.Report(result));
    has_begun = true;
  }
  const Status s =
      RollBack(*meta, service.client(), fs.vfs(), SnapshotId(present.id()), SnapshotId(target.id()), diff,
               /*restores_top=*/entry.empty(), CountReporter(progress));
  if (!s.ok() && has_begun) return Fail(DescribeIncompleteRollback(service.client(), target, present, s));
  RETURN_IF_ERROR(s);
  return result;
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
  const InodeId source = InodeIdOf(NumberIn(arguments, "source"), fs.root()),
                parent = InodeIdOf(NumberIn(arguments, "parent"), fs.root());
  const auto meta = fs.snapshot_meta().CopyWithPrivileges();
  InodeCheck check;
  if (const std::optional<vfs::ControlUser> sender = progress.user()) {
    const vfs::Identity user{sender->uid, sender->groups.empty() ? UINT32_MAX : sender->groups.front(),
                             sender->groups};
    Status s = vfs::CheckPathAccess(fs.meta(), user, source, /*wanted=*/0);
    if (s.ok()) s = vfs::CheckPathAccess(fs.meta(), user, parent, vfs::kMayWrite | vfs::kMayExecute);
    if (s.code() == Code::kAccessDenied)
      return Fail(s.code(), "you may not reach the source, or may not write to the directory of the target");
    RETURN_IF_ERROR(s);
    check = [&meta, user](const meta::Inode& inode) { return CheckUserMayCopy(*meta, user, inode); };
  }
  ASSIGN_OR_RETURN(const uint64_t inodes,
                   CloneTree(*meta, fs.maintainer().snapshots().client(), fs.vfs(), source, parent,
                             TextIn(arguments, "name"), check, CountReporter(progress)));
  return ControlFields{{"inodes", inodes}};
}

}  // namespace curvefs::fs
