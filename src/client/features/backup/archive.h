// The format of backups in a store. See docs/design/snapshots.md and docs/reference/formats.md.
//
// An *archive* has the records of one backup: either all of them (a *full* archive), or those that differ
// from an earlier backup (a *delta*). It consists of compressed *parts*, and of a *manifest* that is written
// last. A backup can have several archives with different bases. All functions block.
#pragma once

#include <functional>
#include <optional>
#include <span>
#include <vector>

#include "common/base/gcm.h"
#include "common/base/mutex.h"
#include "meta/proto/backup.pb.h"
#include "store/object_store.h"

namespace curvefs::fs {

// The formats up to this one are those of version 0.1.0. They have neither deltas nor snapshots nor tokens.
inline constexpr uint32_t kLastCompleteFormat = 3;

using RecordSink = std::function<Status(std::string_view key, std::string_view value)>;
// Like RecordSink, but nullopt deletes the key.
using ChangeSink = std::function<Status(std::string_view key, std::optional<std::string_view> value)>;
// Receives the number of records so far, from one thread at a time. An error cancels the operation.
using BackupProgress = std::function<Status(uint64_t records)>;

// The secrets of a backup.
struct BackupKeys {
  std::optional<DataKey> data;  // Set if the file system is encrypted and its secret is known.
  std::string recovery;         // Not empty if it requires tokens. See docs/design/snapshots.md.
  std::string derived;          // May replace `data`, except for the formats of version 0.1.0.
};
// Returns the value for BackupKeys::derived. It reveals nothing about the data key.
std::string DeriveBackupKey(const DataKey& data);

// A backup id is the time of its creation in UTC, as the decimal number YYYYMMDDhhmmss, or the previous id
// plus one if that is higher.
uint64_t BackupIdAt(Timestamp time);
Timestamp TimeOfBackup(uint64_t id);

// What the names of the objects tell about an archive.
struct Archive {
  uint64_t id = 0;
  uint64_t base_id = 0;                    // 0 for a full archive.
  std::vector<store::ObjectName> objects;  // By index. Not empty.
  bool has_manifest() const { return objects.front().block == 0; }
};
// Returns the archives in a store, by ascending id.
Result<std::vector<Archive>> ListArchives(store::ObjectStore& store);
// Returns the shortest sequence of archives with a manifest that yields the backup `id`, starting with a full
// one, or an empty list. `all` must be in the order of ListArchives.
std::vector<const Archive*> FindChain(std::span<const Archive> all, uint64_t id);
// Deletes the manifest first.
Status DeleteArchive(store::ObjectStore& store, const Archive& archive);

// Returns kNotFound if the archive is incomplete, kCorrupt if its manifest is damaged, and
// kUnsupportedVersion.
Result<proto::BackupManifest> ReadManifest(store::ObjectStore& store, const Archive& archive);
// Returns kAccessDenied if the archive needs a recovery key and `keys` has none, and kCorrupt if the manifest
// was not written with `keys`.
Status AuthenticateBackup(const proto::BackupManifest& manifest, const BackupKeys& keys);
// Passes the records of the part `index`, from 0, to `sink`. Returns kCorrupt if the part is missing, damaged
// or encrypted with another key. `manifest` must have been authenticated.
Status ReadPart(store::ObjectStore& store, const Archive& archive, const proto::BackupManifest& manifest,
                const BackupKeys& keys, int index, const ChangeSink& sink);

// Writes one archive. Its methods are thread-safe, but only Buffer::Add and Buffer::Flush may overlap.
class ArchiveWriter {
 public:
  // Collects the records of one thread.
  class Buffer {
   public:
    explicit Buffer(ArchiveWriter& writer) : writer_(writer) {}
    Status Add(std::string_view key, std::optional<std::string_view> value);
    Status Flush();

   private:
    ArchiveWriter& writer_;
    std::string bytes_;
    uint64_t records_ = 0;
  };

  // `manifest` needs its format, id, base and image. `store` and `progress` must outlive the writer.
  static Result<std::unique_ptr<ArchiveWriter>> Create(store::ObjectStore& store, const BackupKeys& keys,
                                                       proto::BackupManifest manifest, FsId object_fs,
                                                       const BackupProgress& progress);
  // Ends the parts that BackupManifest.plain_parts counts.
  Status EndPlainParts();
  // Stores the last part. The archive is complete once Publish has stored the manifest.
  Status EndParts();
  // After a failure, the store may still receive the manifest.
  Result<proto::BackupManifest> Publish(uint64_t inodes);

 private:
  ArchiveWriter(store::ObjectStore& store, const BackupKeys& keys, proto::BackupManifest manifest,
                store::ObjectName name, const BackupProgress& progress);
  // Stores the current part unless `next` fits into it or it is empty, and then appends `next`.
  enum class Split { kIfFull, kNow, kLast };
  Status Append(std::string_view next, uint64_t records, Split split);

  store::ObjectStore& store_;
  const BackupKeys keys_;
  const store::ObjectName name_;  // Of the manifest.
  const std::string image_;
  const std::optional<Gcm> cipher_;
  const BackupProgress& progress_;
  Mutex mu_;  // Held while `progress_` runs.
  proto::BackupManifest manifest_ CURVEFS_GUARDED_BY(mu_);
  std::string part_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::fs
