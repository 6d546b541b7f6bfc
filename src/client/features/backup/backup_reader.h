// Reads a backup from its archives alone, to verify it or to restore it. All functions block, and none
// modifies the store.
#pragma once

#include <map>
#include <memory>
#include <set>
#include <vector>

#include "client/features/backup/archive.h"
#include "meta/kv/scratch_memory.h"
#include "meta/model/snapshot_retention.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::fs {

struct ListedBackup {
  uint64_t id = 0;
  // Of its last archive. kNotFound if the backup is incomplete, and kCorrupt if it is damaged.
  Result<proto::BackupManifest> manifest;
};
// Returns the backups in a store, oldest first. Omits those that had expired when the newest was created,
// whose archives remain only for later deltas.
Result<std::vector<ListedBackup>> ListBackups(store::ObjectStore& store);

// The objects that a backup needs, and that are not in its store or have the wrong size.
struct MissingObjects {
  uint64_t extents = 0;                     // The extents of files that refer to them.
  uint64_t snapshot_extents = 0;            // Those that only snapshots have.
  std::vector<meta::ChunkRecord> examples;  // For up to 100,000 of the objects.
};

using RecordSource = std::function<Status(const RecordSink&)>;

// What a reader cannot learn from the archives of one file system about its relatives.
struct BackupFamily {
  // Selects the forks for which the backup provides the snapshot. Null selects none.
  std::function<bool(const proto::SnapshotHold&)> with_fork{};
  // Reads the inode and link records that a fork has inherited, with any file system id in their keys. The
  // reader of a fork's backup retains it for Verify.
  RecordSource read_inherited{};
};

// Not thread-safe, except for ReadStep.
class BackupReader {
 public:
  // Authenticates the archives of the backup `id`, and reads all but the plain parts of the full one. `store`
  // and `all`, its archives, must outlive the result. Returns kCorrupt if an archive is missing or damaged,
  // and the errors of AuthenticateBackup.
  static Result<std::unique_ptr<BackupReader>> Open(store::ObjectStore& store, std::span<const Archive> all,
                                                    uint64_t id, const BackupKeys& keys,
                                                    const BackupFamily& family = {});
  // Returns the settings in one archive. They are empty in the formats of version 0.1.0.
  static Result<proto::BackupSettings> ReadSettings(store::ObjectStore& store, const Archive& archive,
                                                    const BackupKeys& keys);

  const proto::BackupManifest& manifest() const { return manifests_.back(); }
  const proto::FsImage& image() const { return image_; }
  const std::vector<proto::SnapshotHold>& forks() const { return forks_; }  // The selected ones.
  size_t omitted_forks() const { return omitted_forks_; }
  uint64_t records() const;      // In all archives.
  uint64_t fingerprint() const;  // Identifies the archives, and thereby the meaning of a step.

  // Passes the records of the files and the versions of the snapshots to `sink`, from one thread at a time
  // and in no order.
  Status Scan(const BackupProgress& progress, const RecordSink& sink);
  // Like Scan, and also looks for the objects.
  Result<MissingObjects> Verify(const BackupProgress& progress, const RecordSink& sink);
  // Reads the inode and link records in the snapshot of one of forks(). See BackupFamily::read_inherited.
  Status ReadHeld(const proto::SnapshotHold& hold, const RecordSink& sink) const;

  // A restore applies the changes of each step, which needs a previous Scan. The first parallel_steps() may
  // run at once, and each other one after all earlier ones. An interrupted step can be repeated. The result
  // has the snapshots of the original, and one that protects the objects of this backup.
  size_t parallel_steps() const { return static_cast<size_t>(plain_parts_); }
  size_t steps() const { return parallel_steps() + kLastSteps; }
  Status ReadStep(size_t step, const ChangeSink& sink) const;

 private:
  enum Step { kRest, kMarkers, kTransactions, kOrphans, kLastSteps };
  struct Pin {
    uint64_t versions = 0;
    meta::ChunkRecord extent;
    bool live = false;  // A file or a loan refers to the object too.
  };

  BackupReader(store::ObjectStore& store, BackupKeys keys) : store_(store), keys_(std::move(keys)) {}
  bool is_fork() const { return image_.fork_number() != 0; }
  Status ReadArchives();
  Status SelectSnapshots(const BackupFamily& family);
  Status SelectCuts(meta::SnapshotRetention* retention, bool reads_inherited = false);
  // Takes the keys of versions in the backup of a fork, and returns those that no sweep can have dropped.
  Result<std::vector<std::string>> FindNeededVersions(std::vector<std::string> keys);
  Status SelectVersions();
  Status SelectTransactions();
  // Passes on the records of a plain part that no later archive has changed.
  Status ReadPlainPart(int index, const RecordSink& sink) const;
  Status ReadRest(const RecordSink& sink) const;
  // Passes on the inherited inode and link records that a fork has not deleted. A plain part may replace
  // them.
  Status ReadInherited(const RecordSink& sink) const;
  void NoteRecord(std::string_view key, std::string_view value);
  Status ReadMarkers(const ChangeSink& sink) const;
  Status FinishTransactions(const ChangeSink& sink) const;

  store::ObjectStore& store_;
  const BackupKeys keys_;
  RecordSource read_inherited_;
  std::vector<const Archive*> chain_;
  std::vector<proto::BackupManifest> manifests_;  // Of `chain_`.
  proto::FsImage image_;
  int plain_parts_ = 0;
  meta::FsContext fs_;  // Has the id in the keys.

  kv::ScratchMemory memory_;
  // The records outside the plain parts, by key. A value starts with a byte that says whether it exists.
  std::pmr::map<std::pmr::string, std::pmr::string, std::less<>> rest_{&memory_};
  proto::SnapshotCatalog catalog_;
  std::vector<proto::SnapshotHold> forks_;
  size_t omitted_forks_ = 0;
  std::map<PartitionId, std::vector<meta::SnapshotMarker>> markers_;  // The last one is that of the backup.
  std::pmr::map<std::pair<PartitionId, ObjectId>, Pin> pins_{&memory_};
  std::pmr::set<std::pmr::string> orphans_{&memory_};
  // The intents of the committed transactions, and the records that they change, if those exist.
  std::map<std::string, std::optional<std::string>, std::less<>> unfinished_;
};

}  // namespace curvefs::fs
