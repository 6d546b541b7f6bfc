// SnapshotService takes and deletes the snapshots and backups of one mount, on request and on schedule. Every
// read-write mount of the whole file system follows the schedule; the catalog decides which of them acts.
// Thread-safe.
#pragma once

#include <atomic>
#include <memory>

#include "client/features/backup/backup.h"
#include "client/vfs/vfs.h"
#include "common/base/deferred_task.h"

namespace curvefs::fs {

class SnapshotService {
 public:
  struct Options {
    Status writable;  // If not OK, every modification fails with this error.
    bool in_s3 = false, on_volume = false;
    std::optional<DataKey> key;
    std::function<proto::FsImage()> describe;  // See BackupSite::image.
    std::function<std::string()> recovery_key;
    std::function<bool()> may_delete;
  };

  // The references must outlive the service. `store` is below the caches and codecs.
  SnapshotService(client::SnapshotClient& client, vfs::Vfs& vfs, store::ObjectStore& store, Options options)
      : client_(client), vfs_(vfs), store_(store), options_(std::move(options)) {}
  ~SnapshotService() { Stop(); }

  // Starts following the schedule, and finishing the deletions that other clients have left. Call it once,
  // before other threads use the service.
  void Start();
  // Makes the background work return soon. Stop also waits for that.
  void Cancel() { cancelled_ = true; }
  void Stop();

  client::SnapshotClient& client() { return client_; }
  // Returns kNotSupported for a volume.
  Result<BackupSite> Site();

  // These two first commit the dirty data of this mount.
  Result<proto::Snapshot> Create(std::string_view name, proto::Snapshot::Kind kind);
  Result<proto::BackupManifest> Backup(
      const BackupProgress& progress,
      const std::function<Status(const proto::SnapshotCatalog&)>& precondition = nullptr);
  // Deletes the snapshots that match, and queues their objects for deletion. If `cancelled`, which may be
  // null, interrupts that, the background work finishes it.
  Status Delete(const std::function<bool(const proto::Snapshot&)>& which,
                const std::function<bool()>& cancelled = nullptr);

  // Records in the catalog the result of verifying a backup. Does nothing on a read-only mount.
  Status RecordVerification(uint64_t backup_id, bool intact);

  Status UpdateSchedule(const std::function<void(proto::SnapshotSchedule&)>& change);
  // Returns the time between automatic backups, or 0 if there are none.
  Duration BackupInterval(const proto::SnapshotSchedule& schedule) const;

 private:
  Status CheckWritable() const;
  void RunSchedule();
  Status TakeScheduled(const proto::SnapshotCatalog& catalog, proto::Snapshot::Kind kind, uint32_t retained);
  Status BackUpIfDue(const proto::SnapshotCatalog& catalog);

  client::SnapshotClient& client_;
  vfs::Vfs& vfs_;
  store::ObjectStore& store_;
  const Options options_;
  std::atomic<bool> cancelled_{false}, schedule_changed_{false};
  // Used only by `task_`.
  SteadyTime next_run_{};
  bool failing_ = false;
  std::unique_ptr<DeferredTask> task_;
};

}  // namespace curvefs::fs
