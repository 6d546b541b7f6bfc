#include "tools/admin/fork_restore.h"

#include "client/assembly/cluster_data.h"
#include "client/assembly/fs_info.h"
#include "client/features/snapshots/forks.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/uuid.h"
#include "common/net/token.h"
#include "tools/admin/access.h"
#include "tools/admin/file_systems.h"
#include "tools/admin/replicas.h"

namespace curvefs::admin {
namespace {

Status CreateEmptyFork(Cluster& cluster, const proto::FsInfo& base, const proto::SnapshotHold& hold,
                       const tools::OpenedBackup& backup, const std::string& name,
                       const std::string& base_token, const std::string& token) {
  const fs::BackupReader& reader = *backup.verified.reader;
  proto::CreateForkRequest request;
  request.set_base_fs_id(base.fs_id());
  request.set_token(base_token);
  request.set_fs_name(name);
  request.set_uuid(NewUuid());
  request.set_snapshot_id(hold.snapshot_id());
  request.set_root_inode_id(hold.root_inode_id());
  if (!token.empty()) request.set_token_hash(net::TokenHash(token));
  request.set_capacity(reader.image().capacity_bytes());
  request.set_inodes(reader.image().capacity_inodes());
  request.mutable_restoring()->set_backup_id(reader.manifest().id());
  *request.mutable_restored() = backup.settings.fork();
  ASSIGN_OR_RETURN(const auto created,
                   cluster.mds().Call<proto::CreateForkResponse>("MdsService/CreateFork", request));
  return client::AwaitFork(cluster.mds(), created.fs_id());
}

Status RestoreFork(Cluster& cluster, const proto::FsInfo& base, const fs::BackupReader& base_backup,
                   const proto::SnapshotHold& hold, const tools::ClusterAccess& base_access,
                   ForkRestore* restore, std::string* name) {
  ASSIGN_OR_RETURN(const auto all, ListFileSystems(cluster));
  const auto begun = std::ranges::find_if(all.fs(), [&](const proto::FsInfo& fs) {
    return fs.fork().base_fs_id() == base.fs_id() && fs.fork().number() == hold.fork_number() &&
           fs.state() != proto::FS_DELETING;
  });
  const bool resumes = begun != all.fs().end();
  if (resumes && !begun->has_restoring()) return restore->restored.push_back(begun->fs_name()), Status();
  tools::OpenBackupOptions options = restore->backups;
  options.id = resumes ? begun->restoring().backup_id() : 0;
  ASSIGN_OR_RETURN(const tools::OpenedBackup backup,
                   tools::OpenBackupOfFork(Disk::Posix(), options, base_backup, hold));
  const fs::BackupReader& reader = *backup.verified.reader;
  *name = restore->name_prefix + reader.image().name();

  tools::ClusterAccess access = base_access;
  if (base.require_token()) {
    ASSIGN_OR_RETURN(access.token, net::NewToken());
  }
  RETURN_IF_ERROR(resumes
                      ? client::AwaitFork(cluster.mds(), begun->fs_id())
                      : CreateEmptyFork(cluster, base, hold, backup, *name, base_access.token, access.token));
  if (resumes && base.require_token()) {
    ASSIGN_OR_RETURN(const CreatedToken token,
                     CreateToken(cluster, *name, {.trust_client = true, .comment = kRestoreTokenComment}));
    access.token = token.secret;
  }
  ASSIGN_OR_RETURN(const auto partitions, ListPartitions(cluster, base.fs_id()));
  const uint32_t wanted = reader.image().partitions();
  ASSIGN_OR_RETURN(
      const proto::FsInfo fs,
      UpdateFs(cluster, *name,
               {.limits = {.trash_seconds = reader.image().trash_s()},
                .partitions = wanted > static_cast<uint32_t>(partitions.partition_size()) ? wanted : 0}));
  const std::string source = fmt::format("mds://{}/{}", cluster.options().mds, *name);
  RETURN_IF_ERROR(tools::ImportIntoCluster(source, access, {.image = reader.image(), .backup = &reader}));
  RETURN_IF_ERROR(RestoreForks(cluster, fs, reader, access, restore));
  ASSIGN_OR_RETURN(const auto temporary, ListTokens(cluster, *name));
  RETURN_IF_ERROR(FinishRestore(cluster, *name, backup.settings));
  restore->restored.push_back(*name);
  for (const proto::FsToken& token : temporary.token()) {
    if (token.comment() == kRestoreTokenComment) (void)RevokeToken(cluster, *name, token.token_id());
  }
  return {};
}

}  // namespace

Status RestoreForks(Cluster& cluster, const proto::FsInfo& base, const fs::BackupReader& backup,
                    const tools::ClusterAccess& access, ForkRestore* restore) {
  if (backup.omitted_forks() > 0)
    cluster.Warn(fmt::format("forks of '{}' that had no backup or had been deleted: {}", base.fs_name(),
                             backup.omitted_forks()));
  for (const proto::SnapshotHold& hold : backup.forks()) {
    std::string name;
    const Status s = RestoreFork(cluster, base, backup, hold, access, restore, &name);
    if (IsNoReply(s.code()) || s.code() == Code::kStale || s.code() == Code::kBusy) return s;
    if (s.ok()) continue;
    cluster.Warn(fmt::format("{} of '{}' was not restored: {}",
                             name.empty() ? "a fork" : "the fork '" + ToPrintable(name) + "'", base.fs_name(),
                             s.message()));
    if (const auto fs = fs::FindFs(cluster.mds(), name);
        fs && fs->fork().base_fs_id() == base.fs_id() && fs->has_restoring())
      (void)client::DeleteFork(cluster.mds(), name, access.token);
  }
  return {};
}

Result<std::set<std::string>> FindForksLeftBehind(Cluster& cluster, const std::string& family,
                                                  fs::ObjectsOptions store) {
  ASSIGN_OR_RETURN(const proto::FsInfo first, fs::FindFs(cluster.mds(), family));
  std::set<std::string> names;
  if (first.has_volume()) return names;
  ASSIGN_OR_RETURN(const auto all, ListFileSystems(cluster));
  std::set<uint32_t> families_in_store;
  std::map<std::pair<uint32_t, uint32_t>, const proto::FsInfo*> members;  // By number and tag.
  for (const proto::FsInfo& fs : all.fs()) {
    if (!fs.has_fork() && fs::StoreUuidOf(fs) == fs::StoreUuidOf(first) &&
        fs::DataStoreText(fs) == fs::DataStoreText(first))
      families_in_store.insert(fs.fs_id());
    if (fs.fork().family_fs_id() == fs::FamilyIdOf(first) && fs.state() != proto::FS_DELETING)
      members[{fs.fork().number(), fs.fork().tag()}] = &fs;
  }
  // The original may still run in this cluster, and its forks need not have backups.
  for (const proto::FsInfo& fs : all.fs()) {
    if (families_in_store.contains(fs.fork().family_fs_id()) && fs.state() != proto::FS_DELETING &&
        !members.contains({fs.fork().number(), fs.fork().tag()}))
      names.insert(fs.fs_name());
  }
  store.with_forks = true;
  ASSIGN_OR_RETURN(const auto opened, fs::OpenDataStore(Disk::Posix(), first, store, /*read_only=*/true));
  ASSIGN_OR_RETURN(const auto newest, tools::ListBackupsOfForks(*opened.store));
  if (newest.empty()) return names;
  ASSIGN_OR_RETURN(const ClusterReport report, CollectClusterReport(cluster, Verification::kNone));
  for (const auto& [id, object] : newest) {
    ASSIGN_OR_RETURN(const store::ObjectStat stat, opened.store->Stat(object));
    ASSIGN_OR_RETURN(const auto bytes, opened.store->ReadWhole(object, stat.digest));
    proto::BackupManifest manifest;
    proto::FsImage image;
    if (!manifest.ParseFromString(std::string(bytes->data(), bytes->size())) ||
        !image.ParseFromString(manifest.image()))
      continue;
    if (!members.contains(id) ||
        DescribeBackups(report, *members.at(id), /*of_replica=*/false).value_or(BackupState()).snapshot <
            manifest.snapshot_id())
      names.insert(ToPrintable(image.name()));
  }
  return names;
}

}  // namespace curvefs::admin
