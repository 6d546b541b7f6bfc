// The runbooks of docs/disaster-recovery.md and docs/troubleshooting.md.
#include "common/base/format.h"
#include "server/metaserver/process/unsafe_recovery.h"
#include "test/sim/system/data_store.h"
#include "test/sim/system/grpc.h"
#include "test/sim/system/system.h"
#include "tools/admin/file_systems.h"
#include "tools/admin/topology.h"

namespace curvefs::sim {
namespace {

void StepAllPrograms(System& system) {
  for (const auto& program : system.programs) {
    if (program->runs_on_all_mounts() || program->may_move()) program->Step(*system.mounts.front());
  }
}

void ReplaceDisk(Host& host) {
  host.before_start = [&host] { host.Erase("/metaserver"); };
  host.FailPower(os::Between(1s, 20s));
}

void LoseMetaserverDisk(System& system) {
  ReplaceDisk(*system.deployment.metaservers[os::Below(3)]);
  StepAllPrograms(system);
  os::Sleep(20s);
}

void LoseEtcd(System& system) {
  const Deployment& d = system.deployment;
  os::Sleep(12s);  // The metaservers receive the latest state with a heartbeat.
  StartEmptyEtcd();
  for (Host* server : d.servers) {
    if (server->machine.name.starts_with("mds")) server->Kill(os::Between(1s, 10s));
  }
  size_t next = os::Below(3);  // The command succeeds only with the newest copy of the state.
  Eventually("restore the MDS state", 3min, [&] {
    Status status;
    (new os::Process(d.metaservers[next++ % d.metaservers.size()]->machine, "restore-mds"))->Run([&] {
      status = d.Administer("restore-mds /metaserver");
    });
    return status;
  });
  StepAllPrograms(system);
}

// The cluster has been idle, so the survivor has all changes.
void LoseMajority(System& system) {
  const Deployment& d = system.deployment;
  admin::Cluster cluster = d.Connect();
  for (Mount* mount : system.mounts) CheckError(*mount, mount->Unmount());
  os::Sleep(5s);
  d.metaservers[0]->before_start = [copysets = Must(admin::ListCopysets(cluster), "list the copysets")] {
    for (const auto& copyset : copysets.copyset()) {
      for (const auto& replica : copyset.peer()) {
        if (static_cast<uint32_t>(replica.replica_id()) != 1) continue;
        Must(metaserver::RecoverCopyset(Disk::Posix(), "/metaserver", raft::GroupId(copyset.copyset_id()),
                                        raft::ReplicaId(replica.replica_id()), true),
             "recover a copyset");
      }
    }
  };
  d.metaservers[0]->Kill(1s);
  for (const int number : {2, 3}) ReplaceDisk(*d.metaservers[number - 1]);
  for (const char* id : {"2", "3"})
    Must(StatusOnly(admin::SetMetaserverRetired(cluster, id, true)), "retire a metaserver");
  os::Sleep(20s);
  d.AwaitHealth();
  Must(tools::TakeOverClusterStore(d.source, d.access), "take over the store");
  for (Mount* mount : system.mounts) mount->MountAgain();
}

void AbandonCaches(const Deployment& d, Mount& mount) {
  mount.Erase("/cache");
  if (d.servers.empty()) return mount.Erase(d.source + "/writeback");
  admin::Cluster cluster = d.Connect();
  admin::UpdateFsOptions update;
  const proto::FsInfo info =
      Must(admin::FindFsToDelete(cluster, Deployment::kFsName), "find the file system");
  for (const auto& cache : info.writeback_cache()) {
    if (cache.host() == mount.machine.name) update.lost_caches.push_back(cache.id());
  }
  if (!update.lost_caches.empty())
    Must(admin::UpdateFs(cluster, Deployment::kFsName, update), "abandon the cache");
}

// Checks rule 4 of "Lost changes": what is in the store stays readable.
void LoseWritebackCache(System& system) {
  Mount& mount = *system.mounts.front();
  const size_t piece_bytes = os::OneOf({8 << 10, 64 << 10, 256 << 10});
  std::string data;
  const auto append = [&](uint64_t pieces) {
    return mount.WithFile("archive", O_WRONLY | O_CREAT, [&](const Mount::File& file) -> Status {
      for (; pieces > 0; --pieces) {
        const std::string piece = EncodeCells(NewCells(1), piece_bytes);
        RETURN_IF_ERROR(mount.Write(file, data.size(), piece));
        RETURN_IF_ERROR(mount.Sync(file));
        data += piece;
      }
      return {};
    });
  };
  // A scheduled snapshot would retain the data that is about to be lost, and fsck would report that.
  Must(StatusOnly(mount.Command("schedule", {{"hourly", uint64_t{0}}})), "stop the scheduled snapshots");
  Must(append(2 + os::Below(10)), "write the archive");
  const std::string stored = data;
  CheckError(mount, mount.Remount());  // This waits for the uploads.
  for (Mount* any : system.mounts) any->disturbed = true;
  DataStore::Get().full = true;
  if (os::Chance(0.7)) (void)append(os::Below(40));
  if (os::Chance(0.7)) (void)mount.ReadFile("archive");
  if (os::Chance(0.8))
    (void)mount.Command("compact", {{"inode", Must(mount.InodeNumber("archive"), "find the archive")}});
  os::Sleep(os::Between(1s, 30s));
  System::lost_pending_uploads = true;
  mount.before_start = [&] { AbandonCaches(system.deployment, mount); };
  mount.FailPower(1s);
  DataStore::Get().full = false;
  Mount& reader = system.RandomFullMount();
  const auto compare = [&](const Mount::File& file) {
    return reader.Call("read the old part of", file, [&](vfs::Vfs& vfs) -> Status {
      ASSIGN_OR_RETURN(const BufferList pieces, vfs.Read(file.inode, file.handle, 0, stored.size()));
      std::string bytes(TotalSize(pieces), '\0');
      CopyOut(pieces, bytes.data());
      if (bytes != stored) os::Abort("wrong data: the archive has changed");
      return {};
    });
  };
  Eventually("read the data that was in the store", 1min,
             [&] { return reader.WithFile("archive", O_RDONLY, compare); });
  if (reader.ReadFile("archive").value_or(data).compare(0, data.size(), data) != 0)
    os::Abort("wrong data: the loss of the cache is not reported");
  Eventually("discard the archive", 1min, [&] {
    return reader.WithFile("archive", O_WRONLY | O_TRUNC,
                           [&](const Mount::File& file) { return reader.Sync(file); });
  });
}

}  // namespace

void SurviveDisaster(System& system) {
  const auto cause = [&](const std::string& name, void (*disaster)(System&)) {
    os::Trace("DISASTER " + name);
    os::Count("fault: " + name);
    disaster(system);
  };
  if (scenario().writeback()) return cause("lost write-back cache", &LoseWritebackCache);
  if (scenario().standalone()) return;
  system.deployment.AwaitHealth();
  const int64_t kind = scenario().ChooseKind("disaster_kind", {0, 1, 2});
  if (kind == 0) cause("lost metaserver disk", &LoseMetaserverDisk);
  if (kind == 1) cause("lost etcd", &LoseEtcd);
  if (kind == 2 && system.deployment.metaservers.size() == 3) cause("lost majority", &LoseMajority);
}

}  // namespace curvefs::sim
