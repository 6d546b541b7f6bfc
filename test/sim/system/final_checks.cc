// What must hold after the faults have ended.
#include "common/base/format.h"
#include "test/sim/system/system.h"
#include "tools/admin/access.h"
#include "tools/admin/file_systems.h"

namespace curvefs::sim {
namespace {

// Creates a file system from `image`, in the cluster or on a host of its own, and verifies its files.
void CheckCopy(System& system, tools::Original image, System::Interval taken, bool takes_over) {
  static int copies = 0;
  const std::string name = fmt::format("copy{}", ++copies);
  auto* copy = new Deployment(system.deployment);
  auto* mount = new Mount(name, *copy);
  if (copy->servers.empty() || os::Chance(0.7)) {
    copy->servers.clear();
    copy->source = "/" + name;
    image.description.url =
        Must(fs::ResolveStoreUrl({}, /*fresh=*/true, copy->store, copy->source), "name the store");
    Must(tools::ImportStandalone(mount->disk, copy->source, image), "restore into a directory");
  } else {
    admin::Cluster cluster = copy->Connect();
    copy->source = fmt::format("mds://{}/{}", copy->mds_addresses, name);
    if (Must(admin::CreateFsForImport(cluster, name, image.image, copy->store), "create " + name)
            .require_token())
      copy->access.token = Must(admin::CreateToken(cluster, name, {}), "create a token").secret;
    Must(tools::ImportIntoCluster(copy->source, copy->access, image.records), "restore into the cluster");
  }
  if (takes_over)
    Must(copy->servers.empty() ? fs::TakeOverStore(mount->disk, copy->source)
                               : tools::TakeOverClusterStore(copy->source, copy->access),
         "take over the store");
  mount->Start();
  Must(system.Verify({*mount, "", taken.begin, taken.end}), "read a restored file system");
  Must(mount->Unmount(), "unmount a restored file system");
  os::Count("checked: restored file system");
}

// Restores each retained backup, and reads it.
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
  const auto backups = Must(fs::ListBackups(*store), "list the backups");
  for (const fs::ListedBackup& listed : backups) {
    if (!listed.manifest) continue;
    retained = retained || listed.id >= system.backups.rbegin()->first;
    options.id = listed.id;
    const auto backup = Must(tools::OpenBackup(Disk::Posix(), options), "open a backup");
    if (!system.backups.contains(listed.id)) continue;
    CheckCopy(system,
              {.image = backup.image, .records = [&](const auto& sink) { return backup.ReadRecords(sink); }},
              system.backups[listed.id], /*takes_over=*/&listed == &backups.back());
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
      may_leak = false;
      return report.found == 0 ? Status() : Status(Code::kBusy, "a second pass must find nothing");
    });
  }
  const tools::FsckOptions options{.deep = true, .secret = d.codecs.secret};
  CheckFindings(Must(scenario().standalone() ? tools::Fsck(disk, d.source, options)
                                             : tools::RunClusterFsck(d.source, d.access, options),
                     "run fsck"));
}

// Reads the files on every mount.
void CheckFiles(System& system) {
  for (Mount* mount : system.mounts)
    Eventually("read all files", mount->disturbed ? 3min : 0min,
               [&] { return system.Verify({*mount, "", os::Now(), os::Now()}); });
}

// A client of a cluster leaves objects to gc if it stops between an upload and its commit.
bool MayHaveLeaked(const System& system) {
  Scenario& s = scenario();
  if (s.store_requests_fail()) return true;
  if (s.standalone()) return false;
  return std::ranges::any_of(system.mounts, &Mount::disturbed) || s.Injects("upgrade") || s.server_faults();
}

}  // namespace

void CheckFindings(const tools::FsckReport& report) {
  for (const tools::Finding& finding : report.findings) {
    if (finding.level != tools::Finding::Level::kNote)
      os::Abort(fmt::format("fsck reports {}: {}", finding.kind, finding.what));
  }
  os::Count("checked: fsck");
}

void CheckFinalState(System& system) {
  for (Mount* mount : system.mounts) {
    if (mount->disturbed && os::Chance(0.5)) CheckError(*mount, mount->Remount());
    Eventually("sync " + mount->machine.name, mount->disturbed ? 3min : 0min,
               [&] { return mount->SyncAll(); });
  }
  CheckFiles(system);
  for (const auto& program : system.programs) program->Finish();
  if (scenario().Enables("disaster", scenario().writeback() ? 2 : 3)) {
    if (!SurviveDisaster(system)) return;
    CheckFiles(system);
  }
  for (Mount* mount : system.mounts) CheckError(*mount, mount->Unmount());
  system.deployment.AwaitHealth();
  CheckUnmounted(system, MayHaveLeaked(system));
  if (scenario().store() == Scenario::kS3) CheckBackups(system);
}

}  // namespace curvefs::sim
