// BackupService performs the backups, the replication and the drills of one open file system, and records
// their results in the catalog. The Maintainer decides when. Thread-safe; all methods but Cancel block.
#pragma once

#include <atomic>
#include <memory>

#include "client/features/backup/backup.h"
#include "client/features/backup/backup_reader.h"
#include "client/stores/objects.h"

namespace curvefs::fs {

class BackupService {
 public:
  enum Target { kDataStore, kReplica };

  struct Settings {
    proto::BackupSettings stored;
    std::string recovery_key;
    bool uploads_pending = false;  // A write-back cache may have objects that the data store lacks.
  };
  struct Options {
    bool in_s3 = false, on_volume = false;
    std::optional<DataKey> key;
    // Credentials that cannot delete usually cannot read backups either, so drills are left to a service.
    std::function<bool()> may_delete = [] { return true; };
    std::function<Result<Settings>()> read_settings;
    // Null if this process has no access to the replica.
    std::function<Result<OpenedObjects>(const proto::BackupSettings&)> open_replica;
  };

  // The references must outlive the service. `store` is below the caches and codecs.
  BackupService(client::SnapshotClient& client, store::ObjectStore& store, Options options)
      : client_(client), store_(store), options_(std::move(options)) {}
  ~BackupService();

  // Makes current and future work fail soon.
  void Cancel();

  // Returns the site of the data store. On a volume, that can only describe the file system.
  Result<BackupSite> Site(const proto::SnapshotCatalog& catalog);
  // Returns kNotSupported if the data store is a volume.
  Status CheckStoresBackups() const;
  bool can_drill(Target target) const { return target == kReplica || options_.may_delete(); }
  bool can_replicate() const { return options_.open_replica != nullptr; }
  // Returns the time between automatic backups, or 0 if there are none.
  Duration Interval(Target target, const proto::SnapshotSchedule& schedule,
                    const proto::BackupSettings& settings) const;
  // Lets the maintenance service encrypt the backups of an encrypted file system that has no recovery key.
  // That reveals nothing, because the servers and all clients can read the metadata anyway.
  Status PublishKey();

  // Creates a backup, and then expires the old ones. `precondition` is as for CreateSnapshot. For a replica,
  // returns kIo after a complete backup if the data store lacks some of its objects.
  Result<proto::BackupManifest> BackUp(
      Target target, const BackupProgress& progress,
      const std::function<Status(const proto::SnapshotCatalog&)>& precondition = nullptr);
  Status Expire(Target target);
  Status Merge(Target target);
  // Verifies the newest backup. In a replica, it also copies missing objects, and deletes unneeded ones.
  // Returns kCorrupt if the backup could not be restored.
  Status Drill(Target target);
  // Describes the current relatives for a verification. The objects that a deleted fork has inherited may be
  // gone. The site's client must outlive the result.
  static Result<BackupFamily> ReadFamily(const BackupSite& site, const proto::SnapshotCatalog& catalog);
  // Records the result of verifying a backup: kNotFound for missing objects, and kCorrupt for a damaged
  // archive.
  Status RecordVerification(uint64_t replica_id, uint64_t backup_id, const Status& result);

 private:
  // Calls `work` with the site of `target`.
  Status WithSite(Target target, const std::function<Status(const BackupSite&)>& work);
  Result<BackupSite> SiteWith(const proto::SnapshotCatalog& catalog, bool* uploads_pending);
  Result<std::shared_ptr<OpenedObjects>> OpenReplica(const proto::BackupSettings& settings);
  Status VerifyNewest(const BackupSite& site, uint64_t* backup_id);
  Status CheckCancelled() const { return cancelled_ ? Code::kInterrupted : Code::kOk; }

  client::SnapshotClient& client_;
  store::ObjectStore& store_;
  const Options options_;
  const BackupProgress until_cancelled_ = [this](uint64_t) { return CheckCancelled(); };
  std::atomic<bool> cancelled_{false};
  Mutex mu_;  // A leaf lock.
  std::shared_ptr<OpenedObjects> replica_ CURVEFS_GUARDED_BY(mu_);
  std::string replica_settings_ CURVEFS_GUARDED_BY(mu_);  // Those with which `replica_` was opened.
};

}  // namespace curvefs::fs
