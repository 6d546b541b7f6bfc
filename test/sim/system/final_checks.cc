// What must hold after the faults have ended.
#include "common/base/format.h"
#include "test/sim/system/data_store.h"
#include "test/sim/system/system.h"

namespace curvefs::sim {
namespace {

Result<tools::GcReport> CollectGarbage(System& system) {
  if (scenario().store() == Scenario::kVolume) return {};
  const Deployment& d = system.deployment;
  const tools::GcOptions options{.remove = true, .older_than = 0s};
  return scenario().standalone() ? tools::Gc(system.mounts.front()->disk, Clock::System(), d.source, options)
                                 : tools::RunClusterGc(d.source, d.access, options, /*idle=*/true);
}

tools::FsckReport RunFsck(System& system) {
  const Deployment& d = system.deployment;
  const tools::FsckOptions options{.deep = true, .secret = d.codecs.secret};
  const auto report =
      Must(scenario().standalone() ? tools::Fsck(system.mounts.front()->disk, d.source, options)
                                   : tools::RunClusterFsck(d.source, d.access, options),
           "run fsck");
  CheckFindings(report);
  return report;
}

void CheckUnmounted(System& system, bool may_leak) {
  Eventually("collect garbage", 3min, [&]() -> Status {
    ASSIGN_OR_RETURN(const auto report, CollectGarbage(system));
    if (report.found > 0 && !may_leak)
      os::Abort(fmt::format("objects have leaked: {}, such as {}", report.found,
                            report.objects.front().name.ToString()));
    may_leak = false;
    return report.found == 0 ? Status() : Status(Code::kBusy, "a second pass must find nothing");
  });
  RunFsck(system);
}

// Deletes all files, snapshots and trash entries, and replaces the backups with one of the empty file system.
Status DeleteEverything(Mount& mount) {
  RETURN_IF_ERROR(StatusOnly(mount.Command("schedule", {{"hourly", uint64_t{0}}, {"backups", uint64_t{1}}})));
  ASSIGN_OR_RETURN(const Mount::Entries snapshots, mount.List(".snapshots"));
  for (const auto& [name, type] : snapshots)
    RETURN_IF_ERROR(StatusOnly(mount.Command("snapshot_delete", {{"name", Base64Encode(name)}})));
  ASSIGN_OR_RETURN(const std::vector<std::string> paths, ListTree(mount, ""));
  for (const std::string& path : paths) {
    if (!path.contains("tinkerer")) continue;
    (void)mount.Call("chattr -ai " + path, [&](fs::FileSystem& fs) -> Status {
      ASSIGN_OR_RETURN(const InodeId inode, Mount::Resolve(fs, path.substr(0, path.find('@'))));
      return fs.vfs().SetProtection(inode, 0);
    });
  }
  if (scenario().Enables("directory_snapshots", 2))
    RETURN_IF_ERROR(StatusOnly(mount.Command("empty_tree", {{"snapshots", true}})));
  RETURN_IF_ERROR(RemoveTree(mount, ""));
  RETURN_IF_ERROR(StatusOnly(mount.Command("trash_empty", {{"path", Base64Encode("/")}})));
  return scenario().store() == Scenario::kS3 ? StatusOnly(mount.Command("backup_create")) : Status();
}

// The forks then depend on records and objects that only their holds retain.
void EmptyOrigin(System& system) {
  Mount& mount = *system.mounts.front();
  mount.MountAgain();
  CheckCommand(DeleteEverything(mount));
  os::Sleep(10s);
  Must(mount.Unmount(), "unmount");
}

// gc and fsck accept an inode or an object that some record still refers to, even if it is never freed.
void CheckThatAllSpaceIsFreed(System& system) {
  Mount& mount = *system.mounts.front();
  if (!scenario().is_calm()) {
    // The temporary snapshot of an interrupted command expires after a day.
    for (Host* host : system.deployment.servers) host->machine.wall_clock_error += 25h;
    mount.machine.wall_clock_error += 25h;
  }
  Eventually("free all space", 10min, [&]() -> Status {
    mount.MountAgain();
    const Status deleted = DeleteEverything(mount);
    os::Sleep(10s);
    Must(mount.Unmount(), "unmount");
    RETURN_IF_ERROR(deleted);
    const tools::FsckReport left = RunFsck(system);
    if (const uint64_t inodes = left.directories + left.files + left.others; inodes > 1)
      return {Code::kBusy, fmt::format("{} inodes remain, of which {} are orphans", inodes, left.orphans)};
    if (left.counts.contains("unused-loan")) return {};  // Only 'fsck --repair' releases their objects.
    if (left.counts.contains("reserved-space")) return {Code::kBusy, "space on the volume is still reserved"};
    ASSIGN_OR_RETURN(const tools::GcReport objects, CollectGarbage(system));
    if (objects.in_use + objects.waiting == 0) return {};
    return {Code::kBusy,
            fmt::format("{} objects are in use, and {} are freed", objects.in_use, objects.waiting)};
  });
  os::Count("checked: all space is freed");
}

Status WriteAndDeleteFile(Mount& mount) {
  const std::string path = fmt::format("{}/last-{}", kWorkDirectory, mount.machine.name);
  const std::string data = EncodeCells(NewCells(1), 16 << 10);
  const Status written =
      mount.WithFile(path, O_WRONLY | O_CREAT | O_TRUNC, [&](const Mount::File& file) -> Status {
        RETURN_IF_ERROR(mount.Write(file, 0, data));
        return mount.Sync(file);
      });
  if (written == Code::kQuotaExceeded && scenario().quotas()) return {};
  RETURN_IF_ERROR(written);
  ASSIGN_OR_RETURN(const std::string read, mount.ReadFile(path));
  if (read != data) os::Abort("wrong data: " + path + " differs from what was just written");
  return mount.Remove(path);
}

// Checks that every mount can write, sync and read.
void CheckMounts(System& system) {
  for (Mount* mount : system.mounts) {
    const Duration limit = mount->disturbed ? 3min : 0min;
    Eventually("write on " + mount->machine.name, limit, [&] { return WriteAndDeleteFile(*mount); });
    Eventually("sync " + mount->machine.name, limit, [&] { return mount->SyncAll(); });
  }
  for (Mount* mount : system.mounts)
    Eventually("read all files", mount->disturbed ? 3min : 0min,
               [&] { return system.Verify({*mount, "", os::Now(), os::Now()}); });
}

// A client of a cluster leaves objects to gc if it stops between an upload and its commit.
bool MayHaveLeaked(const System& system) {
  Scenario& s = scenario();
  if (s.store_requests_fail()) return true;
  if (s.standalone()) return false;
  return std::ranges::any_of(system.mounts, &Mount::disturbed) || s.server_faults();
}

}  // namespace

void CheckFindings(const tools::FsckReport& report) {
  for (const tools::Finding& finding : report.findings) {
    if (finding.level == tools::Finding::Level::kUnchecked && !scenario().is_calm()) continue;
    if (System::lost_pending_uploads && finding.what.ends_with("of a snapshot or backup is missing"))
      continue;
    if (finding.kind == "missing-import" && IsUnversioned(finding.what)) {
      os::Count("reached: fsck finds a changed imported object");
    } else if (finding.level != tools::Finding::Level::kNote) {
      os::Abort(fmt::format("fsck reports {}: {}", finding.kind, finding.what));
    }
  }
  os::Count("checked: fsck");
}

void CheckFinalState(System& system) {
  for (Mount* mount : system.mounts) {
    if (mount->disturbed && os::Chance(0.5)) CheckError(*mount, mount->Remount());
  }
  CheckMounts(system);
  if (system.forks != nullptr) system.forks->Unmount();
  for (const auto& program : system.programs) program->Finish();
  if (scenario().Enables("disaster", scenario().writeback() ? 2 : 3)) {
    SurviveDisaster(system);
    CheckMounts(system);
  }
  const bool deletes = scenario().Enables("delete_everything", 4);
  if (system.has_replica) deletes ? RemoveReplica(system) : AwaitReplica(system);
  for (Mount* mount : system.mounts) Must(mount->Unmount(), "unmount " + mount->machine.name);
  system.deployment.AwaitHealth();
  CheckUnmounted(system, MayHaveLeaked(system));
  if (system.forks != nullptr) {
    if (deletes) EmptyOrigin(system);
    system.forks->CheckFinalState(MayHaveLeaked(system));
    if (deletes) system.forks->DeleteAll();
  }
  deletes ? CheckThatAllSpaceIsFreed(system) : CheckBackups(system);
}

}  // namespace curvefs::sim
