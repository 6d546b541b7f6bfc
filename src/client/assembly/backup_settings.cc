#include "client/assembly/backup_settings.h"

#include "client/assembly/cluster_data.h"

namespace curvefs::fs {
namespace {

constexpr char kBackupSettingsFile[] = "/backup-settings";

}  // namespace

Result<BackupService::Settings> FetchBackupSettings(client::MdsClient& mds, FsId fs,
                                                    const std::string& token) {
  proto::GetBackupSettingsRequest request;
  request.set_fs_id(fs.value);
  request.set_token(token);
  if (mds.leader().empty()) {  // Only from a known leader does kNotSupported mean that it runs version 0.1.0.
    proto::GetFsInfoRequest find_leader;
    find_leader.set_fs_id(fs.value);
    const auto found = mds.Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", find_leader);
    if (!found && mds.leader().empty()) return Fail(found.error());
  }
  ASSIGN_OR_RETURN(const auto response,
                   mds.Call<proto::GetBackupSettingsResponse>("MdsService/GetBackupSettings", request));
  const proto::FsInfo& info = response.fs();
  BackupService::Settings settings{.recovery_key = response.recovery_key(),
                                   .uploads_pending = !info.writeback_cache().empty()};
  ASSIGN_OR_RETURN(*settings.stored.mutable_image(), ImageOf(info));
  settings.stored.set_incremental(info.incremental_backups());
  *settings.stored.mutable_token() = response.token();
  settings.stored.set_shares_keys(info.has_s3_keys());
  if (info.has_fork()) {
    proto::ForkInfo& fork = *settings.stored.mutable_fork() = info.fork();
    fork.clear_added_bytes();
    fork.clear_added_inodes();
  }
  if (info.has_replica()) *settings.stored.mutable_replica() = info.replica();
  return settings;
}

Result<proto::BackupSettings> ReadBackupSettings(Disk& disk, const std::string& dir) {
  const std::string path = dir + kBackupSettingsFile;
  const auto encoded = disk.ReadWholeFile(path, /*max_bytes=*/1 << 20);
  if (!encoded && encoded.error().code() != Code::kNotFound) return Fail(encoded.error());
  proto::BackupSettings settings;
  if (settings.ParseFromString(encoded.value_or(""))) return settings;
  return Fail(Code::kCorrupt,
              path + " is damaged; delete it, and repeat 'curvefs backup upgrade' and 'curvefs replica add'");
}

Status WriteBackupSettings(Disk& disk, const std::string& dir, const proto::BackupSettings& settings) {
  return disk.WriteFileAtomically(dir + kBackupSettingsFile, settings.SerializeAsString());
}

std::string ReplicaUrl(const proto::ReplicaInfo& replica) {
  proto::BackupSettings settings;
  *settings.mutable_replica() = replica;
  return DataStoreText(ReplicaAsFs(settings));
}

proto::FsInfo ReplicaAsFs(const proto::BackupSettings& settings) {
  proto::FsInfo fs;
  fs.set_fs_name(settings.image().name());
  fs.set_uuid(settings.image().uuid());
  if (settings.has_fork()) *fs.mutable_fork() = settings.fork();
  if (settings.replica().has_s3()) {
    *fs.mutable_s3() = settings.replica().s3();
  } else {
    fs.set_directory(settings.replica().directory());
  }
  return fs;
}

ObjectsOptions WithReplicaKeys(ObjectsOptions options, const proto::BackupSettings& settings) {
  if (const proto::S3Keys& keys = settings.replica_keys(); settings.has_replica_keys())
    options.credentials = {keys.access_key(), keys.secret_key(), keys.session_token()};
  return options;
}

Result<OpenedObjects> OpenReplicaStore(Disk& disk, const proto::BackupSettings& settings,
                                       const ObjectsOptions& options,
                                       std::shared_ptr<MetadataGeneration> metadata) {
  ObjectsOptions access = WithReplicaKeys(options, settings);
  access.as_replica = true;
  return OpenDataStore(disk, ReplicaAsFs(settings), access, /*read_only=*/false, std::move(metadata));
}

Status FinishForkDeletion(client::MdsClient& mds, const proto::FsInfo& fork, const ForkDeletion& how) {
  const auto delete_all = [&](Result<OpenedObjects> opened) -> Status {
    RETURN_IF_ERROR(opened ? opened->writable : opened.error());
    uint64_t foreign;
    return StatusOnly(DeleteAllObjects(fork, *opened->store, how.progress, &foreign));
  };
  RETURN_IF_ERROR(
      delete_all(OpenDataStore(Disk::Posix(), fork, how.store, /*read_only=*/false, how.metadata)));
  if (fork.has_replica()) {
    proto::BackupSettings settings;
    ASSIGN_OR_RETURN(*settings.mutable_image(), ImageOf(fork));
    *settings.mutable_fork() = fork.fork();
    *settings.mutable_replica() = fork.replica();
    if (how.replica_keys) *settings.mutable_replica_keys() = *how.replica_keys;
    RETURN_IF_ERROR(
        delete_all(OpenReplicaStore(Disk::Posix(), settings, {.s3_ca = how.store.s3_ca}, how.metadata)));
  }
  proto::DeleteForkRequest request;
  request.set_fs_name(fork.fs_name());
  request.set_uuid(fork.uuid());
  request.set_token(how.token);
  request.set_objects_deleted(true);
  const Status s = StatusOnly(mds.Call<proto::DeleteForkResponse>("MdsService/DeleteFork", request));
  return s.code() == Code::kNotFound ? Status() : s;
}

}  // namespace curvefs::fs
