#include "tools/maintenance/move.h"

#include <unistd.h>

#include <random>
#include <set>

#include "client/assembly/backup_settings.h"
#include "client/assembly/cluster_data.h"
#include "client/assembly/fs_info.h"
#include "client/local_state/mount_identity.h"
#include "client/local_state/mount_table.h"
#include "common/base/format.h"
#include "common/net/token.h"
#include "meta/model/store_generation.h"
#include "store/forwarding_store.h"
#include "tools/admin/replicas.h"
#include "tools/maintenance/fs_maintainer.h"

namespace curvefs::maintenance {
namespace {

using Request = proto::UpdateReplicaRequest;

// Stands for a copy of the metadata that does not exist. After its takeover, no client writes to the store.
class NoSuccessor final : public fs::MetadataGeneration {
 public:
  Result<State> Advance(uint64_t, uint32_t, bool) override { return State{.generation = UINT64_MAX}; }
  Result<State> TakeOver(uint64_t store_generation) override {
    ASSIGN_OR_RETURN(const uint64_t generation, meta::NextStoreEpoch(store_generation, store_generation));
    return State{.generation = generation};
  }
  std::string name() const override { return "the moved file system"; }
};

// Deletions succeed without effect, so that both stores retain the data of their backups.
class UnchangingStore final : public store::ForwardingStore {
 public:
  using ForwardingStore::ForwardingStore;
  Result<uint32_t> Put(const store::ObjectName&, const BufferList&) override { return Fail(Code::kReadOnly); }
  Status DeleteMany(std::span<const store::ObjectName>) override { return {}; }
};

// Holds the claim on a file system that is moving, which provides the token and the credentials.
class MoveClaim {
 public:
  MoveClaim(admin::Cluster& cluster, const proto::FsInfo& fs, const std::string& token) : cluster_(cluster) {
    std::random_device random;
    request_.set_fs_id(fs.fs_id());
    request_.set_claimant(uint64_t{random()} << 32 | random() | 1);
    request_.set_token_hash(net::TokenHash(token));
    request_.set_for_move(true);
    request_.mutable_status()->set_worker("curvefs replica promote");
  }
  ~MoveClaim() {
    request_.clear_status();
    (void)Send();
  }

  // Waits until the maintenance service has stopped. The claim need not be renewed, because no service gets
  // one.
  Result<proto::ClaimMaintenanceResponse> Acquire() {
    for (const SteadyTime until = Clock::System().Steady() + std::chrono::seconds(30);;
         SleepFor(std::chrono::milliseconds(200))) {
      auto reply = Send();
      if (reply || reply.error().code() != Code::kBusy || Clock::System().Steady() >= until) return reply;
    }
  }

 private:
  Result<proto::ClaimMaintenanceResponse> Send() {
    return cluster_.mds().Call<proto::ClaimMaintenanceResponse>("MdsService/ClaimMaintenance", request_);
  }

  admin::Cluster& cluster_;
  proto::ClaimMaintenanceRequest request_;
};

Result<bool> IsReplicaBehind(fs::BackupService& backups, client::SnapshotClient& client) {
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(client));
  ASSIGN_OR_RETURN(fs::BackupSite site, backups.Site(catalog));
  site.in_replica = true;
  const auto complete = fs::BackupsIn(catalog, site.replica_id());
  return complete.empty() ? true : fs::HasChangedSince(site, catalog, *complete.back());
}

// The drill copies the objects that earlier backups had to leave out. An interrupted backup is of an earlier
// state, so one backup may not be enough.
Status UpdateReplicaStore(fs::BackupService& backups, client::SnapshotClient& client) {
  for (;;) {
    ASSIGN_OR_RETURN(const bool changed, IsReplicaBehind(backups, client));
    if (!changed) return backups.Drill(fs::BackupService::kReplica);
    RETURN_IF_ERROR(StatusOnly(backups.BackUp(fs::BackupService::kReplica, nullptr)));
  }
}

Status ShareDataWithSnapshot(client::ClusterMeta& meta, SnapshotId snapshot, const meta::Inode& file) {
  for (uint64_t at = 0; at < file.length;) {
    ASSIGN_OR_RETURN(const meta::CloneReply cloned,
                     meta.Execute(meta::CloneRangeOp{.from = file.id,
                                                     .from_offset = at,
                                                     .to = file.id,
                                                     .to_offset = at,
                                                     .len = file.length - at,
                                                     .from_snapshot = snapshot}));
    at += cloned.bytes;
  }
  return StatusOnly(
      meta.Execute(meta::SetAttrOp{.inode = file.id, .mtime = file.mtime, .ctime = file.ctime}));
}

// Since the replica's last backup, compaction may have moved old data into objects that only the lost store
// had. This gives each file whose data has not changed the extents that it has in that backup.
Status UndoRecentCompaction(client::ClusterMeta& meta, client::SnapshotClient& client, uint64_t replica_id) {
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(client));
  const auto complete = fs::BackupsIn(catalog, replica_id);
  if (complete.empty()) return {};
  const SnapshotId backup(complete.back()->id());
  std::set<InodeId> files;
  ASSIGN_OR_RETURN(const std::vector<PartitionId> partitions, client.ListPartitions());
  for (const PartitionId partition : partitions) {
    RETURN_IF_ERROR(client::ForEachChangedKey(client, partition, {backup}, [&](std::string_view raw) {
      if (meta::ParsedKey key; meta::ParseKey(raw, &key) && key.kind == meta::KeyKind::kChunk)
        files.insert(key.inode);
      return Status();
    }));
  }
  client::SnapshotReader reader(client);
  for (const InodeId id : files) {
    const auto undo = [&]() -> Status {
      ASSIGN_OR_RETURN(const meta::Inode saved,
                       reader.Read(backup, [&](const meta::Reader& r) { return r.GetInode(id); }));
      ASSIGN_OR_RETURN(const meta::Inode live, meta.GetInode(id));
      const bool unchanged = live.nlink > 0 && live.version == saved.version && live.length == saved.length;
      return unchanged ? ShareDataWithSnapshot(meta, backup, live) : Status();
    };
    // The file may be newer than the backup, deleted, or immutable. fsck reports what still lacks data.
    if (const Status s = undo(); s != Code::kNotFound && s != Code::kStale && s != Code::kNotPermitted)
      RETURN_IF_ERROR(s);
  }
  return meta.Sync();
}

// Gives the file system the snapshots that a restore from the replica would have. The next backup is full.
Status AdoptReplicaBackups(client::SnapshotClient& client, const proto::ReplicaInfo& replica) {
  RETURN_IF_ERROR(client::UpdateCatalog(client, [&](proto::SnapshotCatalog& catalog) {
    fs::RetainAtLeast(std::chrono::seconds(replica.retention_s()), catalog.mutable_schedule());
    auto complete = fs::BackupsIn(catalog, replica.id());
    if (complete.empty()) {  // An interrupted move may have adopted them.
      complete = fs::BackupsIn(catalog, /*replica_id=*/0);
      std::erase_if(complete, [](const proto::Snapshot* backup) { return !backup->restored(); });
    }
    const uint32_t newest = complete.empty() ? 0 : complete.back()->id();
    for (proto::Snapshot& snapshot : *catalog.mutable_snapshot()) {
      if (snapshot.kind() != proto::Snapshot::BACKUP) continue;
      if (snapshot.id() != newest) snapshot.set_state(proto::Snapshot::DELETING);
      snapshot.clear_replica_id();
      snapshot.clear_chain();
      snapshot.clear_digest();
      snapshot.set_restored(true);
      snapshot.clear_first_own_backup_id();
    }
    catalog.clear_status();
    return Status();
  }));
  // This also releases the hidden snapshots that only the deleted backups contained.
  RETURN_IF_ERROR(
      client::MarkDeleted(client, [](const auto& s) { return s.kind() == proto::Snapshot::TEMPORARY; }));
  return client::PurgeSnapshots(client);
}

// The replica's earlier backups may need any object that has been freed by now. Its deletion must therefore
// not reach the new store. All objects that are freed later are in the adopted snapshot, or are newer.
Status CheckNoFreedObjects(client::SnapshotClient& client) {
  ASSIGN_OR_RETURN(const std::vector<PartitionId> partitions, client.ListPartitions());
  for (const PartitionId partition : partitions) {
    RETURN_IF_ERROR(client::ForEachRecord(
        client, SnapshotId(), partition, meta::KeyKind::kFree,
        [](auto, auto) { return Status(Code::kBusy, "deleted files have not been released yet"); }));
  }
  return {};
}

Status ForgetFreedObjects(client::ClusterMeta& meta, client::SnapshotClient& snapshots) {
  UnchangingStore store(nullptr);
  client::FreedObjects freed(meta, store, /*rounds=*/nullptr);
  // A client that has died can hold the job for 30 seconds.
  for (int pauses = 0;; ++pauses, SleepFor(std::chrono::seconds(1))) {
    for (size_t count = 1; count > 0;) {
      ASSIGN_OR_RETURN(count, freed.DeleteSome());
    }
    if (const Status s = CheckNoFreedObjects(snapshots); s.code() != Code::kBusy || pauses == 40) return s;
  }
}

// Returns options with which the use of the replica does not advance the generation of the metadata.
fs::BackupService::Options WithoutAdvancing(fs::BackupService::Options options) {
  options.open_replica = [open = options.open_replica](const proto::BackupSettings& settings) {
    Result<fs::OpenedObjects> replica = open(settings);
    if (replica) replica->ownership = nullptr;
    return replica;
  };
  return options;
}

// Sets `may_cancel` to false once the previous store may have become read-only. For a restored copy, sets
// `to_take_over` to the new store.
Status PrepareMove(admin::Cluster& cluster, const proto::FsInfo& fs, const MoveOptions& options,
                   bool* may_cancel, fs::OpenedObjects* to_take_over) {
  MaintainerOptions access{.name = fmt::format("{} {}", fs::HostName(), ::getpid()),
                           .store = {.s3_ca = options.s3_ca}};
  ASSIGN_OR_RETURN(access.token, net::NewToken());
  MoveClaim claim(cluster, fs, access.token);
  ASSIGN_OR_RETURN(const proto::ClaimMaintenanceResponse granted, claim.Acquire());
  if (const proto::S3Keys& keys = granted.s3_keys(); granted.has_s3_keys())
    access.store.credentials = {keys.access_key(), keys.secret_key(), keys.session_token()};
  access.replica_keys = [&] {
    return granted.has_replica_keys() ? std::optional(granted.replica_keys()) : std::nullopt;
  };
  ASSIGN_OR_RETURN(const auto meta, OpenMetadata(cluster, fs, access));
  client::ClusterSnapshots snapshots(*meta);
  const fs::BackupService::Options backup_options = BackupOptionsOf(cluster, fs, access);
  if (options.store_is_lost) {
    ASSIGN_OR_RETURN(const auto settings, backup_options.read_settings());
    ASSIGN_OR_RETURN(const fs::OpenedObjects replica, backup_options.open_replica(settings.stored));
    RETURN_IF_ERROR(replica.writable);
    RETURN_IF_ERROR(UndoRecentCompaction(*meta, snapshots, fs.replica().id()));
  } else {
    ASSIGN_OR_RETURN(auto generation, OpenGeneration(cluster, fs, access.token));
    ASSIGN_OR_RETURN(const fs::OpenedObjects old, fs::OpenDataStore(Disk::Posix(), fs, access.store,
                                                                    /*read_only=*/false, generation));
    // A copy that advanced its generation before it has left the original's store could overtake the owner.
    const bool is_restored = !old.writable.ok() && old.ownership->generation() == 0;
    fs::BackupService backups(snapshots, *old.store,
                              is_restored ? WithoutAdvancing(backup_options) : backup_options);
    RETURN_IF_ERROR(UpdateReplicaStore(backups, snapshots));
    if (is_restored) {
      ASSIGN_OR_RETURN(const auto settings, backup_options.read_settings());
      ASSIGN_OR_RETURN(*to_take_over,
                       fs::OpenDataStore(Disk::Posix(), fs::ReplicaAsFs(settings.stored),
                                         fs::WithReplicaKeys({.s3_ca = options.s3_ca}, settings.stored),
                                         /*read_only=*/false, generation));
    }
    *may_cancel = false;
    // Otherwise the store belongs to another copy of the metadata, or an interrupted move has fenced it.
    if (old.writable.ok()) {
      ASSIGN_OR_RETURN(const fs::OpenedObjects fenced,
                       fs::OpenDataStore(Disk::Posix(), fs, access.store, /*read_only=*/false,
                                         std::make_shared<NoSuccessor>()));
      RETURN_IF_ERROR(fenced.ownership->TakeOver());
    }
    // A mount that has lost contact with the MDS may have written until now.
    ASSIGN_OR_RETURN(const bool changed, IsReplicaBehind(backups, snapshots));
    if (changed) RETURN_IF_ERROR(UpdateReplicaStore(backups, snapshots));
  }
  *may_cancel = false;
  RETURN_IF_ERROR(AdoptReplicaBackups(snapshots, fs.replica()));
  return ForgetFreedObjects(*meta, snapshots);
}

}  // namespace

Status MoveToReplica(admin::Cluster& cluster, const std::string& fs_name, const MoveOptions& options) {
  ASSIGN_OR_RETURN(const proto::FsInfo fs, fs::FindFs(cluster.mds(), fs_name));
  if (!fs.has_replica())
    return {Code::kNotFound, fmt::format("'{}' has no replica; see 'curvefs help replica'", fs_name)};
  RETURN_IF_ERROR(admin::UpdateReplica(cluster, fs_name, Request::BEGIN_MOVE, fs.replica()));
  bool may_cancel = !fs.moving();
  fs::OpenedObjects to_take_over;
  const Status s = PrepareMove(cluster, fs, options, &may_cancel, &to_take_over);
  if (s.ok()) {
    RETURN_IF_ERROR(admin::UpdateReplica(cluster, fs_name, Request::FINISH_MOVE, fs.replica()));
    const Status taken = to_take_over.ownership ? to_take_over.ownership->TakeOver() : Status();
    if (taken.ok()) return {};
    return {taken.code(),
            fmt::format("{}; the data has moved, but is read-only until you run 'curvefs takeover {}'",
                        taken.message(), fs_name)};
  }
  if (may_cancel && admin::UpdateReplica(cluster, fs_name, Request::CANCEL_MOVE, fs.replica()).ok())
    return {s.code(), s.message() + "; nothing has changed"};
  return {
      s.code(),
      s.message() + "; the file system cannot be mounted until you repeat the command or remove the replica"};
}

Status MoveToReplica(const std::string& path, const fs::FileSystemOptions& options) {
  ASSIGN_OR_RETURN(auto file_system, fs::FileSystem::Open(path, options));
  ASSIGN_OR_RETURN(proto::BackupSettings settings, fs::ReadBackupSettings(Disk::Posix(), path));
  if (!settings.has_replica())
    return {Code::kNotFound, fmt::format("{} has no replica; see 'curvefs help replica'", path)};
  const fs::StoreUrl previous = file_system->dir()->description().url;
  if (!settings.replica().has_s3() || store::IsVolumeUrl(previous.data))
    return {Code::kNotSupported,
            "a standalone file system can move only to a bucket, and not from a volume; restore it from its "
            "replica"};
  fs::DescribeImage(file_system->dir()->description(), settings.mutable_image());
  const fs::ObjectsOptions access = fs::WithReplicaKeys(options.objects, settings);
  ASSIGN_OR_RETURN(const fs::StoreUrl url, fs::S3StoreUrl(fs::ReplicaAsFs(settings), access));
  const auto snapshots = [&]() -> client::SnapshotClient& {
    return file_system->maintainer().snapshots().client();
  };
  // The store has changed already if only the last step was interrupted.
  const bool moves = url.data != previous.data || url.s3_endpoint != previous.s3_endpoint;
  if (moves) {
    RETURN_IF_ERROR(file_system->vfs().Shutdown());  // Stops the compaction.
    RETURN_IF_ERROR(UpdateReplicaStore(file_system->maintainer().backups(), snapshots()));
    RETURN_IF_ERROR(file_system->Shutdown());
    file_system.reset();
    ASSIGN_OR_RETURN(fs::OpenedObjects replica,
                     fs::OpenDataStore(Disk::Posix(), fs::ReplicaAsFs(settings), access, /*read_only=*/true));
    ASSIGN_OR_RETURN(file_system,
                     fs::FileSystem::Open(Disk::Posix(), Clock::System(), path, options,
                                          std::make_unique<UnchangingStore>(std::move(replica.store))));
    RETURN_IF_ERROR(file_system->vfs().Shutdown());
    ASSIGN_OR_RETURN(const bool changed, IsReplicaBehind(file_system->maintainer().backups(), snapshots()));
    if (changed)
      return {Code::kBusy, "the file system has been modified during the move; repeat the command"};
    RETURN_IF_ERROR(AdoptReplicaBackups(snapshots(), settings.replica()));
  }
  RETURN_IF_ERROR(file_system->Shutdown());  // Forgets the freed objects.
  RETURN_IF_ERROR(moves ? CheckNoFreedObjects(snapshots()) : Status());
  fs::FsDir& dir = *file_system->dir();
  RETURN_IF_ERROR(dir.MarkCopy(true));
  RETURN_IF_ERROR(dir.SetStoreUrl(url));
  ASSIGN_OR_RETURN(const fs::OpenedObjects promoted,
                   fs::OpenObjects(Disk::Posix(), dir, url, access, fs::ObjectsUse::kUse));
  promoted.ownership->Start(/*advance_now=*/true);  // The marker then no longer describes a replica.
  promoted.ownership->Finish();
  settings.clear_image();
  settings.clear_replica();
  settings.clear_replica_keys();
  return fs::WriteBackupSettings(Disk::Posix(), path, settings);
}

}  // namespace curvefs::maintenance
