// The control commands for snapshots, rollbacks, forks, backups, clones and the removal of trees.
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
#include "client/features/snapshots/forks.h"
#include "client/features/snapshots/rollback.h"
#include "client/meta/walk_tree.h"
#include "client/vfs/permissions.h"
#include "common/base/format.h"
#include "common/base/inode_number.h"
#include "common/base/log.h"
#include "common/base/printable.h"
#include "common/base/wording.h"
#include "meta/model/forks.h"

namespace curvefs::fs {
namespace {

using Named = client::SnapshotMeta::Named;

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

// The directory of a snapshot command, and who has sent it.
struct Subject {
  InodeId dir;                        // As the mount presents it. It may be in a snapshot.
  InodeId live;                       // Its real id.
  std::optional<vfs::Identity> user;  // Set unless the sender may bypass permissions.
  bool administers = false;           // The sender may change the snapshots of the whole file system.
  InodeId fs_root{};

  // Returns the owner of a new snapshot, as in Named.
  InodeId owner() const { return administers && live == fs_root ? InodeId() : live; }
};

std::optional<vfs::Identity> UnprivilegedSender(const FileSystem& fs, const ControlProgress& progress) {
  const std::optional<vfs::ControlUser> sender = progress.user();
  if (!sender && !fs.squash().enabled()) return std::nullopt;
  std::vector<uint32_t> groups = sender ? sender->groups : std::vector<uint32_t>{::getegid()};
  for (uint32_t& group : groups) group = fs.squash().MapGid(group);
  return vfs::Identity{fs.squash().MapUid(sender ? sender->uid : ::geteuid()),
                       groups.empty() ? UINT32_MAX : groups.front(), groups};
}

enum class Need { kSearch, kOwnership, kLiveOwnership };

Result<Subject> SubjectOf(FileSystem& fs, const ControlFields& arguments, const ControlProgress& progress,
                          Need need) {
  ASSIGN_OR_RETURN(const InodeId dir, DirectoryOperand(fs, arguments));
  if (need == Need::kLiveOwnership && IsSnapshotInode(dir))
    return Fail(Code::kReadOnly, "a snapshot cannot be modified; give the live path");
  ASSIGN_OR_RETURN(const auto origin, fs.snapshot_meta().OriginOf(dir));
  Subject subject{dir, origin.inode, UnprivilegedSender(fs, progress)};
  subject.administers = !subject.user && fs.snapshot_meta().shows_whole_fs();
  subject.fs_root = fs.meta().fs_root();
  if (!subject.user) return subject;
  RETURN_IF_ERROR(vfs::CheckPathAccess(fs.meta(), *subject.user, dir, vfs::kMayExecute));
  ASSIGN_OR_RETURN(const meta::Inode inode, fs.meta().GetInode(dir));
  if (need == Need::kSearch || inode.uid == subject.user->uid) return subject;
  return Fail(Code::kAccessDenied,
              fs.squash().enabled()
                  ? "this mount squashes root, so only the owner of the directory may do this"
                  : "only root and the owner of the directory may do this");
}

// Returns the real id of the directory in the snapshot that corresponds to `dir`, or 0. That is `dir` itself
// if it existed then. Otherwise its path decides, from the closest ancestor that existed.
Result<InodeId> FindCounterpart(client::SnapshotMeta& meta, const Named& named, InodeId dir) {
  const SnapshotId id(named.snapshot.id());
  const InodeId top = named.is_above_mount
                          ? meta.OriginOf(meta.root()).value_or(client::SnapshotMeta::Origin()).inode
                          : named.owner;
  if (const Status s = top ? StatusOnly(meta.FindDirectory(id, top, named.owner)) : Status(); !s.ok())
    return Fail(s.code() != Code::kNotFound
                    ? s
                    : Status(s.code(), named.is_above_mount
                                           ? "the mounted directory did not exist or was elsewhere when the "
                                             "snapshot was taken; use a mount of the whole file system"
                                           : "the snapshot was taken while its directory was outside this "
                                             "mount; use a mount of the whole file system"));
  InodeId ancestor = dir;
  Result<meta::Inode> found;
  int depth = 0;
  for (;; ++depth) {
    ASSIGN_OR_RETURN(const auto origin, meta.OriginOf(ancestor));
    found = meta.FindDirectory(id, origin.inode, named.owner);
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

void DeleteUnneeded(SnapshotService& service, const Named& named) {
  if (const Status s = service.Delete(named.snapshot, named.owner); !s.ok())
    LogWarning("failed to delete a snapshot that a command has taken for itself", {{"error", s}});
}

// Takes the snapshot of the present with which `other` is compared. It covers the whole file system only if
// `other` does, and the sender may.
Result<Named> CapturePresent(SnapshotService& service, const Subject& subject, const Named& other,
                             bool for_undo) {
  const InodeId owner = subject.administers && !other.owner ? InodeId() : subject.live;
  const time_t seconds = service.client().Now().sec();
  tm parts{};
  char text[64];
  const std::string name(text, std::strftime(text, sizeof text, "before-rollback-%Y-%m-%d-%H%M%S",
                                             ::gmtime_r(&seconds, &parts)));
  for (int attempt = 1;; ++attempt) {
    auto created = !for_undo ? service.Create("", proto::Snapshot::TEMPORARY, owner, /*for_command=*/true)
                             : service.Create(attempt == 1 ? name : fmt::format("{}-{}", name, attempt),
                                              proto::Snapshot::MANUAL, owner, /*for_command=*/true);
    if (created) return Named{*std::move(created), owner};
    if (created.error().code() != Code::kExists) return Fail(created.error());
  }
}

// In a deleted snapshot, inodes look as if they had never existed.
Status CheckStillExists(client::SnapshotClient& client, const Named& named) {
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(client, named.owner));
  const auto found = std::ranges::find(catalog.snapshot(), named.snapshot.id(), &proto::Snapshot::id);
  if (found != catalog.snapshot().end() && found->state() == proto::Snapshot::READY) return {};
  return {Code::kNotFound, "the snapshot was deleted while the command was running"};
}

Status DescribeIncompleteRollback(client::SnapshotClient& client, const Named& target, const Named& undo,
                                  const Status& cause) {
  const std::string how_to_undo =
      fmt::format("roll back to the snapshot '{}' to undo it", undo.snapshot.name());
  if (CheckStillExists(client, target).code() == Code::kNotFound)
    return {Code::kNotFound, "the snapshot was deleted, so the rollback is incomplete; " + how_to_undo};
  return {cause.code(),
          fmt::format(
              "{}; the rollback is incomplete: {}repeat the command to finish it, or {}", ErrorText(cause),
              IsOutOfSpace(cause.code()) ? "raise the quota or free space, and then " : "", how_to_undo)};
}

// A copy retains the owner, the group and the privileges, so it must be a file that `user` could create.
Status CheckUserMayCopy(client::MetaClient& meta, const vfs::Identity& user, const meta::Inode& inode) {
  if (inode.uid != user.uid || !user.IsMemberOf(inode.gid))
    return {
        Code::kAccessDenied,
        fmt::format("the source has an entry that belongs to {}:{}; only root can copy the files of other "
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
  return {Code::kAccessDenied,
          "the source has a device, or an attribute named security.* or trusted.*, which only root can copy"};
}

// A user may learn the changes in the user's own directories. With `restores`, the changed inodes must belong
// to the user too, and be ones that the user could create.
Status CheckUserMayApply(client::SnapshotMeta& meta, const vfs::Identity& user, SnapshotId from,
                         SnapshotId to, const TreeDiff& diff, bool restores) {
  std::vector<InodeId> before, after, restored;
  for (const auto& [later, earlier] : diff.directories) {
    before.push_back(earlier);
    after.push_back(later);
  }
  for (const TreeChange& change : diff.changes) {
    if (change.before.inode && (restores || change.before.is_dir())) before.push_back(change.before.inode);
    if (change.after.inode && (restores || change.after.is_dir()))
      (restores ? restored : after).push_back(change.after.inode);
  }
  const auto check_owner = [&](const meta::Inode& inode) -> Status {
    if (inode.uid == user.uid) return {};
    return {
        Code::kAccessDenied,
        fmt::format("the changes involve an entry of user {}, so only root may run this command", inode.uid)};
  };
  RETURN_IF_ERROR(meta.reader().ForEachInode(from, before, check_owner));
  RETURN_IF_ERROR(meta.reader().ForEachInode(to, after, check_owner));
  return meta.reader().ForEachInode(to, restored, [&](meta::Inode inode) -> Status {
    if ((inode.flags & meta::kProtectionFlags) != 0)
      return {Code::kAccessDenied, "only root can restore an entry that is immutable or append-only"};
    inode.id = meta.Present(to, inode.id);
    return CheckUserMayCopy(meta, user, inode);
  });
}

// The counterpart may be another user's directory that had the same path.
Status CheckCounterpart(client::SnapshotMeta& meta, const Subject& subject, const Named& named, InodeId dir) {
  if (!subject.user || !dir) return {};
  ASSIGN_OR_RETURN(const meta::Inode inode, meta.FindDirectory(SnapshotId(named.snapshot.id()), dir));
  if (inode.uid == subject.user->uid) return {};
  return {Code::kAccessDenied, "the directory belonged to another user when the snapshot was taken"};
}

Result<TreeDiff> Compare(FileSystem& fs, const Named& from, InodeId before, const Named& to, InodeId after,
                         const std::string& only, const ControlProgress& progress) {
  client::SnapshotClient& client = fs.maintainer().snapshots().client();
  // The mount's own object presents the files whose data is read, because the data cache uses it.
  auto diff =
      DiffTrees(fs.snapshot_meta(), client, fs.vfs().admin().data(), {SnapshotId(from.snapshot.id()), before},
                {SnapshotId(to.snapshot.id()), after}, only, [&] { return progress.CheckCancelled(); });
  if (!fs.is_fork() || from.snapshot.id() != meta::kForkStart.value)
    RETURN_IF_ERROR(CheckStillExists(client, from));
  RETURN_IF_ERROR(CheckStillExists(client, to));
  return diff;
}

Status ForksNeedCluster() {
  return {Code::kNotSupported,
          "forks need a cluster; use 'curvefs clone', or move the file system into one with 'curvefs server "
          "init' and 'curvefs fs share'"};
}

Status CheckAdministers(const Subject& subject) {
  if (subject.administers) return {};
  return {Code::kAccessDenied,
          "only root and the user who mounted the file system may change the snapshots of all of it"};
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

Result<ControlFields> SnapshotCreate(FileSystem& fs, const ControlFields& arguments,
                                     ControlProgress& progress) {
  ASSIGN_OR_RETURN(const std::string name, Base64Decode(TextIn(arguments, "name")));
  RETURN_IF_ERROR(client::CheckSnapshotName(name));
  ASSIGN_OR_RETURN(const Subject subject, SubjectOf(fs, arguments, progress, Need::kLiveOwnership));
  ASSIGN_OR_RETURN(const proto::Snapshot snapshot,
                   fs.maintainer().snapshots().Create(name, proto::Snapshot::MANUAL, subject.owner()));
  if (subject.owner()) fs.maintainer().Wake();
  return SnapshotFields(snapshot);
}

// Also reports the snapshots of the ancestors, as "inherited" and without their space.
Result<ControlFields> SnapshotList(FileSystem& fs, const ControlFields& arguments,
                                   ControlProgress& progress) {
  client::SnapshotClient& client = fs.maintainer().snapshots().client();
  ASSIGN_OR_RETURN(const Subject subject, SubjectOf(fs, arguments, progress, Need::kSearch));
  ASSIGN_OR_RETURN(std::vector<Named> all, fs.snapshot_meta().ListSnapshots(subject.live));
  std::ranges::stable_sort(all, {}, [](const Named& named) { return named.snapshot.id(); });
  std::map<SnapshotId, client::SnapshotSpace> spaces;
  if (!subject.owner()) {
    ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(client));
    ASSIGN_OR_RETURN(spaces, client::MeasureSnapshots(client, catalog));
  }
  if (std::ranges::count(all, subject.live, &Named::owner) > 0) {
    ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(client, subject.live));
    for (const proto::Snapshot& s : catalog.snapshot())
      spaces[SnapshotId(s.id())] = {s.retained_bytes(), s.unique_bytes()};
  }
  for (const auto& [snapshot, owner, is_above_mount] : all) {
    ControlFields fields = SnapshotFields(snapshot);
    if (const auto space = spaces.find(SnapshotId(snapshot.id()));
        (owner ? owner : subject.fs_root) != subject.live) {
      fields["inherited"] = true;
    } else if (space != spaces.end()) {
      fields["retained_bytes"] = space->second.retained_bytes;
      fields["unique_bytes"] = space->second.unique_bytes;
    }
    RETURN_IF_ERROR(progress.Report(fields));
  }
  return ControlFields();
}

Result<ControlFields> SnapshotDelete(FileSystem& fs, const ControlFields& arguments,
                                     ControlProgress& progress) {
  ASSIGN_OR_RETURN(const std::string name, Base64Decode(TextIn(arguments, "name")));
  ASSIGN_OR_RETURN(const Subject subject, SubjectOf(fs, arguments, progress, Need::kLiveOwnership));
  ASSIGN_OR_RETURN(const Named named, fs.snapshot_meta().FindSnapshot(subject.live, name));
  if ((named.owner ? named.owner : subject.fs_root) != subject.live)
    return Fail(
        Code::kAccessDenied,
        fmt::format("the snapshot '{}' belongs to {}, so it can only be deleted there", ToPrintable(name),
                    named.owner ? "a directory above this one" : "the whole file system"));
  if (!named.owner) RETURN_IF_ERROR(CheckAdministers(subject));
  RETURN_IF_ERROR(
      fs.maintainer().snapshots().Delete(named.snapshot, named.owner, [&] { return progress.cancelled(); }));
  if (named.owner) fs.maintainer().Wake();
  return SnapshotFields(named.snapshot);
}

// With "present", compares with a temporary snapshot instead of "new". "origin" stands for the start of a
// fork, and replaces "old".
Result<ControlFields> SnapshotDiff(FileSystem& fs, const ControlFields& arguments,
                                   ControlProgress& progress) {
  SnapshotService& service = fs.maintainer().snapshots();
  client::SnapshotMeta& meta = fs.snapshot_meta();
  ASSIGN_OR_RETURN(const std::string old_name, Base64Decode(TextIn(arguments, "old")));
  ASSIGN_OR_RETURN(const std::string new_name, Base64Decode(TextIn(arguments, "new")));
  const bool present = FlagIn(arguments, "present");
  ASSIGN_OR_RETURN(const Subject subject, SubjectOf(fs, arguments, progress, Need::kOwnership));
  // The sender may no longer own the live directory.
  if (present && subject.user && subject.dir != subject.live)
    return Fail(Code::kAccessDenied, "give the live path to compare with the present");
  Named start;
  start.snapshot.set_id(meta::kForkStart.value);
  if (FlagIn(arguments, "origin") && !fs.is_fork())
    return Fail(Code::kInvalid, "the file system is not a fork; see 'curvefs help snapshot diff'");
  ASSIGN_OR_RETURN(const Named from,
                   FlagIn(arguments, "origin") ? start : meta.FindSnapshot(subject.live, old_name));
  ASSIGN_OR_RETURN(const Named to, present ? CapturePresent(service, subject, from, /*for_undo=*/false)
                                           : meta.FindSnapshot(subject.live, new_name));
  const absl::Cleanup release = [&] {
    if (present) DeleteUnneeded(service, to);
  };
  ASSIGN_OR_RETURN(const InodeId before, FindCounterpart(meta, from, subject.dir));
  ASSIGN_OR_RETURN(const InodeId after, FindCounterpart(meta, to, subject.dir));
  if (!before && !after) return Fail(Code::kNotFound, "the directory is in neither of the snapshots");
  RETURN_IF_ERROR(CheckCounterpart(meta, subject, from, before));
  RETURN_IF_ERROR(CheckCounterpart(meta, subject, to, after));
  ASSIGN_OR_RETURN(const TreeDiff diff, Compare(fs, from, before, to, after, /*only=*/"", progress));
  if (subject.user)
    RETURN_IF_ERROR(CheckUserMayApply(meta, *subject.user, SnapshotId(from.snapshot.id()),
                                      SnapshotId(to.snapshot.id()), diff, /*restores=*/false));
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
  ASSIGN_OR_RETURN(const Subject subject, SubjectOf(fs, arguments, progress, Need::kLiveOwnership));
  const InodeId dir = subject.live;
  const auto meta = fs.snapshot_meta().CopyWithPrivileges();
  ASSIGN_OR_RETURN(const Named target, meta->FindSnapshot(dir, name));
  const SnapshotId target_id(target.snapshot.id());
  ASSIGN_OR_RETURN(const InodeId top, FindCounterpart(*meta, target, dir));
  RETURN_IF_ERROR(CheckCounterpart(*meta, subject, target, top));
  Status found = top ? Code::kOk : Code::kNotFound;
  if (arguments.contains("entry")) RETURN_IF_ERROR(meta::CheckName(entry));
  if (top && !entry.empty()) found = StatusOnly(meta->Lookup(meta->Present(target_id, top), entry));
  if (found.code() == Code::kNotFound)
    return Fail(Code::kNotFound, fmt::format("the snapshot '{}' does not have this path", ToPrintable(name)));
  RETURN_IF_ERROR(found);

  const bool dry_run = FlagIn(arguments, "dry_run");
  ASSIGN_OR_RETURN(const Named present, CapturePresent(service, subject, target, /*for_undo=*/!dry_run));
  const SnapshotId present_id(present.snapshot.id());
  bool has_begun = false;
  const absl::Cleanup release = [&] {
    if (!has_begun) DeleteUnneeded(service, present);
  };
  RETURN_IF_ERROR(StatusOnly(meta->FindDirectory(present_id, dir)));
  ASSIGN_OR_RETURN(const TreeDiff diff, Compare(fs, present, dir, target, top, entry, progress));
  if (subject.user)
    RETURN_IF_ERROR(CheckUserMayApply(*meta, *subject.user, present_id, target_id, diff, /*restores=*/true));
  ControlFields result{{"changes", uint64_t{diff.changes.size()}}};
  if (dry_run) RETURN_IF_ERROR(ReportChanges(diff, progress));
  RETURN_IF_ERROR(CheckCanRollBack(meta->reader(), present_id, diff));
  if (dry_run) return result;
  if (!diff.changes.empty()) {
    // If the sender is killed, its user still needs this name.
    result["undo"] = present.snapshot.name();
    RETURN_IF_ERROR(progress.Report(result));
    has_begun = true;
  }
  const Status s = RollBack(*meta, service.client(), fs.vfs(), present_id, target_id, diff,
                            /*restores_top=*/entry.empty(), CountReporter(progress));
  if (!s.ok() && has_begun) return Fail(DescribeIncompleteRollback(service.client(), target, present, s));
  RETURN_IF_ERROR(s);
  return result;
}

// Forks the directory "inode", which may be in a snapshot. Returns the fields of client::NewFork.
Result<ControlFields> ForkCreate(FileSystem& fs, const ControlFields& arguments, ControlProgress&) {
  if (fs.forks() == nullptr) return Fail(ForksNeedCluster());
  ASSIGN_OR_RETURN(const InodeId dir, DirectoryOperand(fs, arguments));
  client::ForkOptions options{.ttl_s = NumberIn(arguments, "ttl_s"),
                              .limits = {NumberIn(arguments, "capacity"), NumberIn(arguments, "inodes")}};
  ASSIGN_OR_RETURN(options.name, Base64Decode(TextIn(arguments, "name")));
  if (!IsSnapshotInode(dir)) RETURN_IF_ERROR(fs.vfs().SyncFs());
  ASSIGN_OR_RETURN(
      const client::NewFork fork,
      fs.forks()->Create(fs.snapshot_meta(), fs.maintainer().snapshots().client(), dir, options));
  ControlFields fields{{"name", options.name}, {"source", fork.source}};
  if (!fork.token.empty()) fields["token"] = fork.token;
  if (!fork.invitation.empty()) fields["invitation"] = fork.invitation;
  return fields;
}

Result<ControlFields> ForkDelete(FileSystem& fs, const ControlFields& arguments, ControlProgress&) {
  ASSIGN_OR_RETURN(const std::string name, Base64Decode(TextIn(arguments, "name")));
  RETURN_IF_ERROR(fs.forks() != nullptr ? fs.forks()->Delete(name) : ForksNeedCluster());
  return ControlFields{{"name", name}};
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

// Like SetSchedule, but for any directory.
Result<ControlFields> SnapshotSchedule(FileSystem& fs, const ControlFields& arguments,
                                       ControlProgress& progress) {
  ASSIGN_OR_RETURN(const Subject subject, SubjectOf(fs, arguments, progress, Need::kLiveOwnership));
  ControlFields changes = arguments;
  changes.erase("inode");
  if (!subject.owner()) return SetSchedule(fs, changes, progress);
  SnapshotService& service = fs.maintainer().snapshots();
  ASSIGN_OR_RETURN(proto::SnapshotCatalog catalog, client::ReadCatalog(service.client(), subject.live));
  proto::SnapshotSchedule& s = *catalog.mutable_schedule();
  const auto count = [&](const char* name, uint32_t current) {
    return static_cast<uint32_t>(std::min<uint64_t>(FieldOr<uint64_t>(arguments, name, current), UINT32_MAX));
  };
  s.set_hourly(count("hourly", s.hourly()));
  s.set_daily(count("daily", s.daily()));
  s.set_weekly(count("weekly", s.weekly()));
  if (!changes.empty()) RETURN_IF_ERROR(service.SetScheduleOf(subject.live, s));
  if (!changes.empty()) fs.maintainer().Wake();
  return ControlFields{{"hourly", uint64_t{s.hourly()}},
                       {"daily", uint64_t{s.daily()}},
                       {"weekly", uint64_t{s.weekly()}},
                       {"skipped", changes.empty() && s.skipped_ns() != 0}};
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
  ControlFields fields = BackupFields({manifest->id(), manifest});
  if (fs.is_fork()) fields["fork"] = true;
  return fields;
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
      ASSIGN_OR_RETURN(const BackupFamily family, BackupService::ReadFamily(site, catalog));
      const auto verified =
          manifest ? VerifyBackup(site.store, fs.buckets(), id, site.keys, CountReporter(progress), family)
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
  CloneRequest request{source, parent, TextIn(arguments, "name")};
  ASSIGN_OR_RETURN(request.target, Base64Decode(TextIn(arguments, "target")));
  if (arguments.contains("target")) RETURN_IF_ERROR(meta::CheckName(request.target));
  if (request.target.starts_with(".curvefs."))
    return Fail(Code::kInvalid, "the name of the target is reserved");
  if (const std::optional<vfs::Identity> sender = UnprivilegedSender(fs, progress)) {
    const vfs::Identity& user = *sender;
    Status s = vfs::CheckPathAccess(fs.meta(), user, source, /*wanted=*/0);
    if (s.ok()) s = vfs::CheckPathAccess(fs.meta(), user, parent, vfs::kMayWrite | vfs::kMayExecute);
    if (s.code() == Code::kAccessDenied)
      return Fail(s.code(), "you may not reach the source, or may not write to the directory of the target");
    RETURN_IF_ERROR(s);
    request.uid = user.uid;
    request.check = [&meta, user](const meta::Inode& inode) { return CheckUserMayCopy(*meta, user, inode); };
  }
  ASSIGN_OR_RETURN(const uint64_t inodes,
                   CloneTree(*meta, fs.maintainer().snapshots(), fs.vfs(), request, CountReporter(progress)));
  return ControlFields{{"inodes", inodes}};
}

// Removes what the user "uid" certainly may remove below "inode", unless the trash is enabled. The sender
// removes the rest. Returns the number of directories that still have "snapshots".
Result<ControlFields> EmptyTreeCommand(FileSystem& fs, const ControlFields& arguments,
                                       ControlProgress& progress) {
  ASSIGN_OR_RETURN(const Subject subject, SubjectOf(fs, arguments, progress, Need::kLiveOwnership));
  SnapshotService& service = fs.maintainer().snapshots();
  const TreeRemoval how{
      .uid = subject.user ? subject.user->uid : static_cast<uint32_t>(NumberIn(arguments, "uid")),
      .mode = S_IRWXU,
      .removes_entries = fs.vfs().admin().trash_retention() == Duration(),
      .deletes_snapshots = FlagIn(arguments, "snapshots"),
      .on_removed = service.removal_watcher(),
      .progress = CountReporter(progress)};
  ASSIGN_OR_RETURN(const uint64_t with_snapshots, EmptyTree(fs.meta(), service.client(), subject.live, how));
  if (how.deletes_snapshots) fs.maintainer().Wake();
  return ControlFields{{"snapshots", with_snapshots}};
}

}  // namespace curvefs::fs
