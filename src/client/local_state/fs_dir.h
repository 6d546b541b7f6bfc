// The directory of a standalone file system. See docs/reference/formats.md.
//
//   DIR/curvefs.toml  The description: format version, UUID, name, engine and data store.
//   DIR/LOCK          Locked by the process that uses DIR, and names it. Empty after a clean exit.
//   DIR/meta          The metadata (meta/copyset/standalone_store.h).
//   DIR/objects       The data (store/object_store.h), unless it is in S3 or on a volume.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "common/base/disk.h"
#include "common/base/limits.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "meta/copyset/engine.h"
#include "meta/copyset/standalone_store.h"
#include "store/cloud/location.h"
#include "store/codec/coded_format.h"

namespace curvefs::fs {

// The format versions in curvefs.toml.
inline constexpr uint32_t kDirFormat = 2, kDirFormatWithImports = 3, kDirFormatWithCuts = 4;

using metaserver::EngineName;
using metaserver::ParseEngine;

// The location and settings of a data store in S3 or on a volume. If `data` is empty, the objects are in
// DIR/objects. Credentials are never stored.
struct StoreUrl {
  std::string data;                                     // "s3://BUCKET/PREFIX", "volume:PATH" or "nbd://..."
  std::string s3_endpoint, s3_region, s3_style, s3_ca;  // How to reach the bucket.
  std::string s3_sse, s3_storage_class;                 // If empty, the default of the bucket applies.
  bool in_s3() const { return store::cloud::ProviderOf(data).has_value(); }  // Includes gs:// and az://.
  friend bool operator==(const StoreUrl&, const StoreUrl&) = default;
};

// The contents of curvefs.toml.
struct FsDescription {
  uint32_t format = kDirFormat;
  std::string uuid;  // In text form (common/base/uuid.h).
  std::string name;
  metaserver::MetaEngine engine = metaserver::MetaEngine::kMemory;
  uint64_t chunk_size = kChunkSize;
  uint64_t block_size = kBlockSize;
  StoreUrl url;
  store::Compression compress = store::Compression::kNone;
  std::string wrapped_key;        // Empty if the file system is not encrypted (store/codec/data_key.h).
  uint64_t store_generation = 0;  // See client/stores/store_ownership.h.
  std::string directory_id;       // The DirectoryId of the original directory, to detect copies.
  // kCreating: the initial metadata is not durable yet, and the next mount creates it again. kLoading:
  // `curvefs load` has not finished.
  enum class State { kCreating, kLoading, kReady } state = State::kCreating;
  bool ready() const { return state == State::kReady; }
};
std::string FormatDescription(const FsDescription& description);
// Returns kUnsupportedVersion if a newer program wrote `text`, and kCorrupt if it is malformed. `path` is
// used in error messages.
Result<FsDescription> ParseDescription(std::string_view text, const std::string& path);

// The process that DIR/LOCK names.
struct DirLockHolder {
  int64_t pid = 0;  // 0 if unknown.
  std::string command;
  std::string mount_point;      // Empty if the process is not a mount.
  bool shares_reading = false;  // If it opens the directory read-only, others of its kind may do so too.
};

// An open, locked directory. Not thread-safe.
class FsDir {
 public:
  // kOrResume is like kMustBeEmpty, but accepts an unfinished load of a file system with the same UUID.
  enum class Create { kNo, kIfEmpty, kMustBeEmpty, kOrResume };

  // Locks `dir` on behalf of `user` and reads the description. If `create` allows it, a missing or empty
  // directory becomes a new file system with the description `fresh`; otherwise the result is kNotFound.
  // Returns kExists if the directory contains something else or, with kMustBeEmpty, a file system. Returns
  // kBusy if another process holds the lock. With `read_only`, only LOCK is written, and the directory need
  // not be writable.
  static Result<std::unique_ptr<FsDir>> Open(Disk& disk, std::string dir, Create create,
                                             const FsDescription& fresh, const DirLockHolder& user,
                                             bool read_only);
  // Releases the lock. Unless MarkClean was called, the next process treats this one as crashed.
  ~FsDir() = default;

  const std::string& path() const { return dir_; }
  std::string meta_dir() const { return dir_ + "/meta"; }
  std::string objects_dir() const { return dir_ + "/objects"; }
  const FsDescription& description() const { return description_; }
  // The previous holder of the lock if it did not exit cleanly. Otherwise the pid is 0.
  const DirLockHolder& crashed_holder() const { return crashed_holder_; }

  // Durably records the location and settings of the data store.
  Status SetStoreUrl(const StoreUrl& url);
  Status SetWrappedKey(std::string wrapped_key);  // Durable too.
  // Returns the DirectoryId of this directory if it is a copy or was loaded from a dump, and an empty string
  // otherwise.
  std::string CopyId() const;
  // Durably records the generation. With `adopt` the directory also stops being a copy. Calls must not
  // overlap with each other, with CopyId or with other changes of the description.
  Status SetStoreGeneration(uint64_t generation, bool adopt);
  // Durably adds `step` to the generation unless it is below `minimum`, and returns the result. Thread-safe.
  Result<uint64_t> AdvanceStoreGeneration(uint64_t minimum, uint32_t step);
  // Durably makes programs refuse the directory unless they support `format`. May overlap with
  // SetStoreGeneration.
  Status RaiseFormat(uint32_t format);
  // Durably records that creation has finished. The initial metadata must be durable.
  Status MarkReady();
  // Records a clean exit. Everything must be durable, and nothing may be written afterward. A read-only
  // process preserves the record of an earlier crash.
  Status MarkClean();
  // Records that the objects that a crash left in the store have been deleted. Without this call, MarkClean
  // preserves the record of the crash if the store is in S3, where an upload of the crashed process may still
  // arrive.
  void MarkRecovered() { recovered_ = true; }
  // Durably records whether the store may contain objects that only another copy of this directory
  // references. That is the case from a takeover until gc has deleted them.
  Status MarkCopy(bool is_copy);
  bool IsMarkedCopy() const;

  // Returns the process that DIR/LOCK names, whether or not it is still running. Returns kNotFound if the
  // last holder exited cleanly.
  static Result<DirLockHolder> ReadLockHolder(Disk& disk, const std::string& dir);

 private:
  FsDir(Disk& disk, std::string dir) : disk_(disk), dir_(std::move(dir)) {}
  Status AcquireLock(const DirLockHolder& user, bool read_only);
  Status ReadOrCreate(Create create, const FsDescription& fresh, bool read_only);
  Status Save();  // Writes the description.

  Disk& disk_;
  const std::string dir_;
  Mutex save_mu_;  // Held during the changes of the description that a running mount makes.
  FsDescription description_;
  DirLockHolder crashed_holder_;
  bool recovered_ = false;
  bool read_only_ = false;
  std::unique_ptr<File> lock_;         // Null if a read-only process cannot write to the directory.
  std::unique_ptr<File> shared_lock_;  // Replaces `lock_` in that case, if LOCK exists.
};

// The paths of the copyset's journal and store, for the offline tools.
inline std::string JournalDir(const FsDir& dir) {
  return dir.meta_dir() + "/journal";
}
inline std::string StoreDir(const FsDir& dir) {
  return dir.meta_dir() + "/store";
}

}  // namespace curvefs::fs
