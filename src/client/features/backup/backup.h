// Creates and expires the backups of a file system, in its data store or in its replica. See
// docs/design/snapshots.md.
//
// A backup has the records of one hidden snapshot. In the data store, that snapshot exists for as long as the
// backup is retained, and protects its objects. A replica has its own objects, so it needs a snapshot only as
// the base of a delta. Any number of processes may call these functions at once. All functions block.
#pragma once

#include <functional>
#include <vector>

#include "client/features/backup/archive.h"
#include "client/features/backup/retention.h"
#include "client/features/snapshots/snapshots.h"
#include "client/local_state/fs_dir.h"

namespace curvefs::fs {

class ObjectCopier;

// Sets the fields that `description` or `super` determines.
void DescribeImage(const FsDescription& description, proto::FsImage* image);
void DescribeImage(const meta::SuperBlock& super, proto::FsImage* image);

// A file system, and one of the stores that have its backups.
struct BackupSite {
  client::SnapshotClient& client;
  store::ObjectStore& store;  // Below the caches and codecs.
  BackupKeys keys;
  proto::BackupSettings settings;  // Without the fields from the super block.
  bool in_replica = false;
  ObjectCopier* copier = nullptr;  // Copies objects to `store` if that is the replica.

  uint64_t replica_id() const { return in_replica ? settings.replica().id() : 0; }
  Retention retention(const proto::SnapshotSchedule& schedule) const;
};

// Returns the complete backups in one store, oldest first. `replica_id` is 0 for the data store.
std::vector<const proto::Snapshot*> BackupsIn(const proto::SnapshotCatalog& catalog, uint64_t replica_id);
// These return the entry for one store. The second one adds it if it is missing.
const proto::BackupStatus& StatusIn(const proto::SnapshotCatalog& catalog, uint64_t replica_id);
proto::BackupStatus& MutableStatusIn(proto::SnapshotCatalog& catalog, uint64_t replica_id);

// Returns kAccessDenied if `site` lacks a key that a backup needs.
Status CheckBackupKeys(const BackupSite& site);
// Returns whether a new backup would differ from `backup`. Does not use the store.
Result<bool> HasChangedSince(const BackupSite& site, const proto::SnapshotCatalog& catalog,
                             const proto::Snapshot& backup);

// Creates a backup, as a delta to the previous one if possible. In a replica, it first copies the objects,
// and continues an interrupted backup instead of starting one. `precondition` is as for CreateSnapshot.
// Returns kStale if a later backup has completed first.
Result<proto::BackupManifest> CreateBackup(
    const BackupSite& site, const BackupProgress& progress,
    const std::function<Status(const proto::SnapshotCatalog&)>& precondition = nullptr);

// Returns the backup that MergeBackups would work on, or null. It is the last one of the previous hour.
const proto::Snapshot* FindBackupToMerge(const proto::SnapshotCatalog& catalog, uint64_t replica_id,
                                         const Retention& retention, Timestamp now);
// Gives that backup an archive that does not depend on the others of its hour: a delta to the previous hour,
// or a full archive once those deltas outweigh one.
Status MergeBackups(const BackupSite& site, const BackupProgress& progress);

// Returns the ids of the snapshots that ExpireBackups would release. Does not use the store.
std::set<uint32_t> FindExpired(const BackupSite& site, const proto::SnapshotCatalog& catalog);
// Deletes the archives that no retained backup needs, and marks the snapshots of the other backups as
// deleted. If the newest backup has lost an archive, the next one becomes full.
Status ExpireBackups(const BackupSite& site);

}  // namespace curvefs::fs
