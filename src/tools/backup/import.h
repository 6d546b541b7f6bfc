// Creates a file system from the records of another one, for `curvefs restore` and `curvefs load`. The result
// refers to the objects of the original, and does not own its data store until a takeover. See
// docs/design/snapshots.md.
#pragma once

#include <functional>
#include <string>

#include "client/assembly/data_stack.h"
#include "client/features/backup/backup.h"
#include "client/features/buckets/foreign_check.h"
#include "client/stores/objects.h"
#include "common/base/disk.h"
#include "meta/kv/write_batch.h"

namespace curvefs::tools {

// Passes all records of the original to the sink, and returns its first error.
using fs::RecordSource;

// The file system that a dump or a backup describes.
struct Original {
  proto::FsImage image;  // Empty in a dump of damaged metadata without a super block.
  fs::FsDescription description;
  // If set, a new directory gets `description` and the super block unchanged. Otherwise both are made from
  // `image`, and only the data store and the engine come from `description`.
  bool standalone_dump = false;
  RecordSource records;                      // Of a dump.
  const fs::BackupReader* backup = nullptr;  // Replaces `records`. It must have been scanned.
  proto::BackupSettings settings;            // The image is ignored.
  fs::BackupProgress progress = [](uint64_t) { return Status(); };
  std::function<void()> on_loaded = [] {};  // Called after the last call of `progress`.
};

// The new file system.
struct LoadTarget {
  FsId fs;  // Unless it is 0, the records get this id, and the super block is omitted.
  std::function<Status(const kv::WriteBatch&)> commit;  // Thread-safe.
  // For a backup: what an earlier run has done, and a function that durably records that after `commit`.
  proto::RestoreProgress done;
  std::function<Status(const proto::RestoreProgress&)> save;
};

// Commits the records in batches, those of a backup from several threads. Skips malformed records with a
// warning, or returns kCorrupt if one is indispensable.
Status LoadRecords(const Original& original, const LoadTarget& target);

// Returns the id of the backup whose restore into the directory `dir` was interrupted, or 0.
uint64_t FindInterruptedRestore(Disk& disk, const std::string& dir);
// Creates a standalone file system in the missing or empty directory `dir`. If the data store is dir:PATH,
// the objects in PATH/objects are linked or else copied into `dir`. After a failure, `dir` cannot be mounted.
// `recovery_key` protects its backups. An interrupted restore of the same backup continues.
Status ImportStandalone(Disk& disk, const std::string& dir, const Original& original,
                        const std::string& recovery_key = "");

// The manifest of each fork's newest backup, by the fork's number and tag.
using ForkBackups = std::map<std::pair<uint32_t, uint32_t>, store::ObjectName>;
// `store` must have been opened with ObjectsOptions::with_forks.
Result<ForkBackups> ListBackupsOfForks(store::ObjectStore& store);

// A backup that has been verified.
struct OpenedBackup {
  std::unique_ptr<store::ObjectStore> store;
  fs::BackupKeys keys;
  fs::VerifiedBackup verified;
  // Those of the newest backup, so that a token that has been revoked since does not return.
  proto::BackupSettings settings;
  fs::Secret secret;
  bool superseded = false;  // The store has a newer backup that is complete.
};

struct OpenBackupOptions {
  fs::ObjectsOptions store;     // `data` is s3://BUCKET/PREFIX or dir:PATH.
  uint64_t id = 0;              // 0 means the newest one that was completed.
  std::optional<Timestamp> at;  // If set, later backups are ignored.
  bool finds_alternative = true;
  fs::Secret secret;
  std::string recovery_key;  // If not empty, only a backup that was created with it is accepted.
  bool allow_missing_objects = false;
  bool with_forks = false;  // Includes the snapshots of the forks that have backups in the store.
  fs::BackupProgress progress;
  fs::RecordSource read_inherited{};  // See fs::BackupFamily.
};
// Finds and verifies a backup without modifying the store. If the backup is damaged, the error is kCorrupt,
// and with `finds_alternative` it names the newest intact one.
Result<OpenedBackup> OpenBackup(Disk& disk, const OpenBackupOptions& options);
// Likewise for a fork that `base` has selected, which must outlive the result. `family` is as for the first
// file system of the family, except that its id is that of the fork's backup.
Result<OpenedBackup> OpenBackupOfFork(Disk& disk, OpenBackupOptions family, const fs::BackupReader& base,
                                      const proto::SnapshotHold& hold);
// Verifies the backups of the forks that `base` has selected, and of theirs. `family.id` must be 0.
Status VerifyBackupsOfForks(Disk& disk, const OpenBackupOptions& family, const fs::BackupReader& base);

}  // namespace curvefs::tools
