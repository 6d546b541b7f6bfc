#include "client/tree/clone_tree.h"
#include "client/tree/snapshot_service.h"
#include "common/base/format.h"
#include "common/base/hash.h"
#include "test/sim/system/system.h"
#include "tools/admin/access.h"
#include "tools/admin/file_systems.h"
#include "tools/admin/topology.h"

namespace curvefs::sim {
namespace {

// Returns the size and the hash of each file below `root`.
Result<std::map<std::string, std::string>> HashTree(Mount& mount, const std::string& root) {
  ASSIGN_OR_RETURN(const std::vector<std::string> paths, ListTree(mount, root));
  std::map<std::string, std::string> hashes;
  for (const std::string& path : paths) {
    ASSIGN_OR_RETURN(const std::string bytes,
                     path.ends_with('/') ? std::string() : mount.ReadFile(root + path));
    hashes[path] = fmt::format("{}:{:x}", bytes.size(), Xxh3(bytes));
  }
  return hashes;
}

// Takes snapshots, and checks that they and their clones show one instant, and never change.
class Snapshots {
 public:
  explicit Snapshots(System& system) : system_(system) {}

  void Step() {
    Mount& mount = system_.RandomFullMount();
    if (copies_.empty() || (copies_.size() < 4 && os::Chance(0.3))) return Create(mount);
    const auto copy = copies_.begin() + static_cast<ptrdiff_t>(os::Below(copies_.size()));
    if (copy->is_snapshot && scenario().Enables("clones", 2) && os::Chance(0.3))
      return static_cast<void>(Clone(mount, *copy));
    CheckError(mount, Verify(mount, *copy));
    if (os::Chance(0.6)) return;
    (void)(!copy->is_snapshot ? RemoveTree(mount, copy->name)
                              : mount.Call("delete " + copy->name, [&](fs::FileSystem& fs) {
                                  return fs.snapshots().Delete([&](const proto::Snapshot& snapshot) {
                                    return snapshot.name() == copy->name;
                                  });
                                }));
    copies_.erase(copy);
  }

 private:
  struct Copy {
    std::string root() const { return (is_snapshot ? ".snapshots/" : "") + name + "/"; }

    std::string name;
    bool is_snapshot = true;
    System::Interval taken{};
    std::map<std::string, std::string> hashes{};  // Empty until it has been read.
  };

  void Create(Mount& mount) {
    Copy copy{.name = fmt::format("snapshot{}", ++last_number_), .taken = {.begin = os::Now()}};
    const Status status = mount.Call("create " + copy.name, [&](fs::FileSystem& fs) {
      return ErrorOf(fs.snapshots().Create(copy.name, proto::Snapshot::MANUAL));
    });
    copy.taken.end = os::Now();
    if (status.ok()) copies_.push_back(copy);
  }

  Status Clone(Mount& mount, const Copy& snapshot) {
    const Copy clone{fmt::format("clone{}", ++last_number_), false, snapshot.taken, snapshot.hashes};
    RETURN_IF_ERROR(mount.MakeDirectory(clone.name));
    RETURN_IF_ERROR(
        mount.Call("clone " + snapshot.name + " to " + clone.name, [&](fs::FileSystem& fs) -> Status {
          const uint64_t losses = fs.vfs().CountLosses();
          ASSIGN_OR_RETURN(const InodeId source, Mount::Resolve(fs, snapshot.root() + kWorkDirectory));
          ASSIGN_OR_RETURN(const InodeId parent, Mount::Resolve(fs, clone.name));
          RETURN_IF_ERROR(ErrorOf(fs::CloneTree(fs.snapshot_meta(), fs.snapshots().client(), fs.vfs(), source,
                                                parent, kWorkDirectory, [](uint64_t) { return Status(); })));
          return fs.vfs().SyncMetadata(losses);
        }));
    copies_.push_back(clone);
    return {};
  }

  Status Verify(Mount& mount, Copy& copy) {
    RETURN_IF_ERROR(system_.Verify({mount, copy.root(), copy.taken.begin, copy.taken.end}));
    ASSIGN_OR_RETURN(auto hashes, HashTree(mount, copy.root() + kWorkDirectory));
    if (copy.hashes.empty()) copy.hashes = hashes;
    for (const auto& [path, hash] : copy.hashes) {
      if (hashes[path] != hash)
        os::Abort(fmt::format("{} has changed: {} was {}, and is {}", copy.name, path, hash, hashes[path]));
    }
    if (hashes != copy.hashes) os::Abort(copy.name + " has gained files");
    os::Count(copy.is_snapshot ? "checked: snapshot" : "checked: clone");
    return {};
  }

  System& system_;
  std::vector<Copy> copies_;
  int last_number_ = 0;
};

void CheckFindings(const tools::FsckReport& report) {
  for (const tools::Finding& finding : report.findings) {
    if (finding.level != tools::Finding::Level::kNote)
      os::Abort(fmt::format("fsck reports {}: {}", finding.kind, finding.what));
  }
  os::Count("checked: fsck");
}

Status TakeBackup(System& system, fs::FileSystem& fs) {
  const os::Time begin = os::Now();
  RETURN_IF_ERROR(
      fs.snapshots().UpdateSchedule([](proto::SnapshotSchedule& schedule) { schedule.set_backups(2); }));
  ASSIGN_OR_RETURN(const auto manifest, fs.snapshots().Backup([](uint64_t) { return Status(); }));
  system.backups[manifest.id()] = {begin, os::Now()};
  return {};
}

Status SetQuota(fs::FileSystem& fs) {
  ASSIGN_OR_RETURN(const InodeId directory,
                   Mount::Resolve(fs, kWorkDirectory + std::string(os::OneOf({"", "/0", "/1"}))));
  const meta::Quota quota{os::OneOf<uint64_t>({0, 1 << 20, 1 << 30}), os::OneOf<uint64_t>({0, 30, 1'000})};
  os::Trace(fmt::format("limits inode {} to {} bytes and {} inodes", directory, quota.bytes, quota.inodes));
  return fs.meta().quotas().SetQuota(directory, quota);
}

void StartClusterCommands(System& system) {
  const Deployment& d = system.deployment;
  const auto add = [&](const std::string& name, const std::function<Status(admin::Cluster&)>& command) {
    if (!scenario().Enables(name, 4)) return;
    system.Repeat(name, 60s, [&d, command] {
      admin::Cluster cluster = d.Connect();
      os::Trace(fmt::format("ends: {}", command(cluster)));
      os::Sleep(5s);
    });
  };
  add("online_gc", [&d](admin::Cluster&) {
    return ErrorOf(tools::RunClusterGc(
        d.source, d.access, {.remove = true, .older_than = tools::kMaxCommitDelay}, /*idle=*/false));
  });
  add("online_fsck", [&d](admin::Cluster&) {
    const auto report = tools::RunClusterFsck(d.source, d.access, {});
    if (report) CheckFindings(*report);
    return ErrorOf(report);
  });
  add("growth", [](admin::Cluster& cluster) {
    return ErrorOf(admin::UpdateFs(cluster, Deployment::kFsName, {.partitions = os::OneOf({2u, 3u, 4u})}));
  });
  // Metaservers 1 and 4 are in one zone.
  if (d.metaservers.size() < 4) return;
  add("retirement", [](admin::Cluster& cluster) {
    const std::string id = os::OneOf({"1", "4"});
    const Status retired = ErrorOf(admin::SetMetaserverRetired(cluster, id, true));
    os::Sleep(os::Between(5s, 40s));
    while (!admin::SetMetaserverRetired(cluster, id, false)) os::Sleep(1s);
    return retired;
  });
}

// Restores each retained backup as a standalone file system, and reads it.
void CheckBackups(System& system) {
  const Deployment& original = system.deployment;
  tools::OpenBackupOptions options{.store = original.store,
                                   .secret = original.codecs.secret,
                                   .progress = [](uint64_t) { return Status(); }};
  if (!original.access.token.empty()) {
    admin::Cluster cluster = original.Connect();
    options.recovery_key =
        Must(admin::UpdateRecoveryKey(cluster, Deployment::kFsName, {}), "get the recovery key");
  }
  const auto store = Must(fs::OpenStoreOfUnknownFs(Disk::Posix(), options.store), "open the data store");
  bool retained = system.backups.empty();
  for (const fs::ListedBackup& listed : Must(fs::ListBackups(*store), "list the backups")) {
    if (!listed.manifest) continue;
    retained = retained || listed.id >= system.backups.rbegin()->first;
    options.id = listed.id;
    const auto backup = Must(tools::OpenBackup(Disk::Posix(), options), "open a backup");
    if (!system.backups.contains(listed.id)) continue;
    auto* copy = new Deployment(original);
    copy->servers.clear();
    copy->source = "/restored";
    auto* mount = new Mount("restored", *copy);
    tools::Original image{.image = backup.image,
                          .records = [&](const auto& sink) { return backup.ReadRecords(sink); }};
    image.description.url =
        Must(fs::ResolveStoreUrl({}, /*fresh=*/true, options.store, copy->source), "name the store");
    Must(tools::ImportStandalone(mount->disk, copy->source, image), "restore a backup");
    mount->Start();
    const System::Interval taken = system.backups[listed.id];
    Must(system.Verify({*mount, "", taken.begin, taken.end}), "read a restored backup");
    Must(mount->Unmount(), "unmount a restored backup");
    os::Count("checked: restored backup");
  }
  if (!retained) os::Abort("the newest backup is missing");
}

void CheckUnmounted(System& system, bool may_leak) {
  const Deployment& d = system.deployment;
  Disk& disk = system.mounts.front()->disk;
  if (scenario().store() != Scenario::kVolume) {
    const tools::GcOptions options{.remove = true, .older_than = 0s};
    Eventually("collect garbage", 3min, [&]() -> Status {
      ASSIGN_OR_RETURN(const auto report,
                       scenario().standalone()
                           ? tools::Gc(disk, Clock::System(), d.source, options)
                           : tools::RunClusterGc(d.source, d.access, options, /*idle=*/true));
      if (report.found > 0 && !may_leak)
        os::Abort(fmt::format("objects have leaked: {}, such as {}", report.found,
                              report.objects.front().name.ToString()));
      return {};
    });
  }
  const tools::FsckOptions options{.deep = true, .secret = d.codecs.secret};
  CheckFindings(Must(scenario().standalone() ? tools::Fsck(disk, d.source, options)
                                             : tools::RunClusterFsck(d.source, d.access, options),
                     "run fsck"));
}

}  // namespace

// A command may fail at any time. Only what it reports as done must hold.
void StartAdministration(System& system) {
  const auto on_mounts = [&](const std::string& name, const std::function<Status(fs::FileSystem&)>& command) {
    system.Repeat(name, 20s, [&system, name, command] { (void)system.RandomMount().Call(name, command); });
  };
  if (scenario().Enables("snapshots", 2))
    system.Repeat("snapshots", 10s, std::bind_front(&Snapshots::Step, Snapshots(system)));
  if (scenario().store() == Scenario::kS3 && scenario().Enables("backups", 3))
    on_mounts("backup", std::bind_front(&TakeBackup, std::ref(system)));
  if (scenario().quotas()) on_mounts("quota", &SetQuota);
  if (scenario().Enables("compaction", 3)) {
    on_mounts("compact", [&programs = system.programs](fs::FileSystem& fs) -> Status {
      ASSIGN_OR_RETURN(const InodeId file, Mount::Resolve(fs, programs[os::Below(programs.size())]->path));
      return fs.vfs().admin().Compact(file, nullptr);
    });
  }
  if (!scenario().standalone()) StartClusterCommands(system);
}

void CheckFinalState(System& system) {
  bool may_leak = scenario().Enables("upgrade", 3) || scenario().Enables("server_faults", 2);
  for (Mount* mount : system.mounts) {
    may_leak |= mount->disturbed;
    Eventually("sync " + mount->machine.name, mount->disturbed ? 3min : 0min,
               [&] { return mount->SyncDirectory(""); });
  }
  for (Mount* mount : system.mounts)
    Eventually("read all files", mount->disturbed ? 3min : 0min,
               [&] { return system.Verify({*mount, "", os::Now(), os::Now()}); });
  for (const auto& program : system.programs) program->Finish();
  for (Mount* mount : system.mounts) CheckError(*mount, mount->Unmount());
  if (!scenario().standalone())
    Eventually("become healthy", 5min, [&] { return system.deployment.CheckHealth(); });
  CheckUnmounted(system, may_leak);
  if (scenario().store() == Scenario::kS3) CheckBackups(system);
}

}  // namespace curvefs::sim
