// The settings of backups and replicas that are stored outside the metadata: by the MDS, or in a standalone
// directory. All functions block.
#pragma once

#include <memory>
#include <string>

#include "client/features/backup/backup_service.h"
#include "client/meta/mds/mds_client.h"

namespace curvefs::fs {

// The result is complete only if `token` is unrestricted. Returns kNotSupported if the MDS runs version
// 0.1.0.
Result<BackupService::Settings> FetchBackupSettings(client::MdsClient& mds, FsId fs,
                                                    const std::string& token);

// These access the standalone directory `dir`, which may be mounted. Its settings have no image, and are
// empty if version 0.1.0 has created it.
Result<proto::BackupSettings> ReadBackupSettings(Disk& disk, const std::string& dir);
Status WriteBackupSettings(Disk& disk, const std::string& dir, const proto::BackupSettings& settings);

std::string ReplicaUrl(const proto::ReplicaInfo& replica);
// Returns the record of a file system whose data store would be the replica in `settings`.
proto::FsInfo ReplicaAsFs(const proto::BackupSettings& settings);
// Returns `options` with the replica's credentials, if `settings` has any.
ObjectsOptions WithReplicaKeys(ObjectsOptions options, const proto::BackupSettings& settings);
// Opens the replica for writing. Fails like OpenDataStore.
Result<OpenedObjects> OpenReplicaStore(Disk& disk, const proto::BackupSettings& settings,
                                       const ObjectsOptions& options,
                                       std::shared_ptr<MetadataGeneration> metadata);

// Access to a family of forks, with the rights of its first file system.
struct ForkDeletion {
  std::string token;
  std::shared_ptr<MetadataGeneration> metadata;
  ObjectsOptions store;
  std::optional<proto::S3Keys> replica_keys;
  std::function<void(uint64_t deleted)> progress = [](uint64_t) {};
};
inline bool AwaitsForkDeletion(const proto::FsInfo& fs) {
  return fs.has_fork() && fs.state() == proto::FS_DELETING && fs.data_left();
}
// Deletes the objects and the backups of such a fork, in the data store and in the replica, and then lets the
// MDS forget it. Returns kNotOwner unless the family owns both stores. May be repeated after a failure.
Status FinishForkDeletion(client::MdsClient& mds, const proto::FsInfo& fork, const ForkDeletion& how);

}  // namespace curvefs::fs
