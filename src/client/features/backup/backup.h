// Backups of the metadata in the file system's own data store. See ADR 0050 and docs/reference/formats.md.
//
// A backup has the records of one snapshot in compressed *parts*, and a *manifest* that is written last. The
// snapshot exists for as long as the backup is retained, and protects its objects. All functions block.
#pragma once

#include <functional>
#include <optional>
#include <vector>

#include "client/features/snapshots/snapshots.h"
#include "client/local_state/fs_dir.h"
#include "common/base/gcm.h"
#include "meta/proto/backup.pb.h"
#include "store/object_store.h"

namespace curvefs::fs {

inline constexpr uint32_t kDefaultRetainedBackups = 24;

using RecordSink = std::function<Status(std::string_view key, std::string_view value)>;
// Receives the number of records so far. An error cancels the operation.
using BackupProgress = std::function<Status(uint64_t records)>;

// Sets the fields that `description` or `super` determines.
void DescribeImage(const FsDescription& description, proto::FsImage* image);
void DescribeImage(const meta::SuperBlock& super, proto::FsImage* image);

// The secrets of a backup. Reading it needs all that it was created with.
struct BackupKeys {
  std::optional<DataKey> data;  // Set if the file system is encrypted.
  std::string recovery;         // Not empty if it requires tokens. See ADR 0062.
};

// What a mount needs to manage its backups.
struct BackupSite {
  client::SnapshotClient& client;
  store::ObjectStore& store;  // Below the caches and codecs.
  BackupKeys keys;
  proto::FsImage image;    // Without the fields from the super block.
  bool may_delete = true;  // See OpenedObjects::may_delete.
};

// Creates a backup. `precondition` is as for CreateSnapshot. After a failure, the backup is removed,
// unless the store may have its manifest. Returns kStale if a later backup has completed first.
Result<proto::BackupManifest> CreateBackup(
    const BackupSite& site, const BackupProgress& progress,
    const std::function<Status(const proto::SnapshotCatalog&)>& precondition);
// Deletes the backups beyond the number in the schedule, those that a later one has overtaken, and those from
// before the recovery key of the newest one. Their snapshots are only marked. Needs neither keys nor an
// image.
Status ExpireBackups(const BackupSite& site);
// Marks as deleted the snapshots of the backups in `catalog` that began before `before` and have no manifest.
// Needs neither keys nor an image.
Status ReleaseInterruptedBackups(const BackupSite& site, const proto::SnapshotCatalog& catalog,
                                 Timestamp before);

struct ListedBackup {
  // The time of its creation in UTC, as the decimal number YYYYMMDDhhmmss, or the previous id plus one if
  // that is higher.
  uint64_t id = 0;
  Result<proto::BackupManifest>
      manifest;  // kNotFound if the backup is incomplete, and kCorrupt if it is damaged.
};
// Returns the backups in a store, oldest first.
Result<std::vector<ListedBackup>> ListBackups(store::ObjectStore& store);

// Returns kAccessDenied if the backup needs a recovery key and `recovery_key` is empty, and kCorrupt if
// `recovery_key` is not empty and the manifest was not written with it.
Status AuthenticateBackup(const proto::BackupManifest& manifest, const std::string& recovery_key);

// Passes the records of a backup to `sink`, in key order. Returns kCorrupt if a part is missing, damaged or
// encrypted with another key; earlier records have been passed by then. Also fails like AuthenticateBackup.
Status ReadBackup(store::ObjectStore& store, const proto::BackupManifest& manifest, const BackupKeys& keys,
                  const RecordSink& sink);
// Reads the whole backup, and returns the number of its extents whose objects are missing from the store.
// Also passes the records to `observe`.
Result<uint64_t> VerifyBackup(store::ObjectStore& store, const proto::BackupManifest& manifest,
                              const BackupKeys& keys, const BackupProgress& progress,
                              const RecordSink& observe);

}  // namespace curvefs::fs
