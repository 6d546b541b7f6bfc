// Builds the layers between a client and its data store. From the top, they are the codecs (compression and
// encryption) and the disk cache. The cache therefore holds encoded bytes.
//
// The codecs are chosen when the file system is created, and recorded in curvefs.toml or by the MDS. Each
// mount chooses its own cache, but the pending uploads in a write-back cache are part of the file system. A
// standalone file system therefore lists the cache directories in DIR/writeback, the write-back mark, from
// before the first pending upload until after the last. In a cluster the MDS has that list
// (client/meta/mds/writeback_registry.h). See docs/reference/formats.md.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "client/local_state/fs_dir.h"
#include "common/base/disk.h"
#include "common/base/status.h"
#include "store/cache/disk_cache_store.h"
#include "store/codec/codec_store.h"
#include "store/object_store.h"

namespace curvefs::fs {

// The passphrase or private key that unwraps the data key of an encrypted file system. At most one is set.
struct Secret {
  std::string passphrase;
  std::string rsa_pem;
  bool from_environment = false;  // If true, an unencrypted file system ignores the secret with a warning.
  // If not empty, the secret unwraps this instead of the file system's wrapped key. A mount can therefore
  // restart after the secret of the file system has been replaced.
  std::string wrapped_key{};
  bool given() const { return !passphrase.empty() || !rsa_pem.empty(); }
};
// Reads the secret from the file whose name is not empty. If both names are empty, `environment`, which may
// be null, is the passphrase. Returns kInvalid if both files are named or if the file is empty.
Result<Secret> ReadSecret(Disk& disk, const std::string& passphrase_file, const std::string& rsa_file,
                          const char* environment);
inline constexpr const char* kPassphraseVariable = "CURVEFS_PASSPHRASE";

struct DataStackOptions {
  std::vector<std::string> cache_dirs;  // Absolute paths. If empty, there is no disk cache.
  uint64_t cache_bytes = uint64_t{100} << 30;
  double free_space_ratio = 0.1;  // The fraction of each cache disk that stays free.
  bool writeback = false;         // Writes go to the cache disk and are uploaded in the background.
  uint32_t upload_threads = 8;
  DiskTimeouts disk_timeouts;  // For the cache disks.
  bool lend_cache = false;     // Let other processes fill the cache. Needs a real disk.
  // If another process owns the cache, read through that one instead of failing. DataStack::cache is then
  // null.
  bool borrow_busy_cache = false;
  bool skip_hung_cache = false;  // Do without a read cache whose disk does not respond, instead of failing.
  // Adds the layer of a cache group, or is null. A member has it above its disk cache, so that it caches only
  // its own share of the objects. Another client has it below.
  std::function<std::unique_ptr<store::ObjectStore>(std::unique_ptr<store::ObjectStore>)> add_group;
  bool serves_group = false;
  bool needs_key = true;  // False for a process that only serves encoded objects.
  // The compression of a new file system. If set, it must match that of an existing one.
  std::optional<store::Compression> compress;
  Secret secret;
};

// Sets the codecs of a new file system in `fresh`. If `options` has a secret, generates a data key, returns
// it in `*key` and stores it wrapped in `fresh`.
Status InitCodecs(const DataStackOptions& options, FsDescription* fresh, std::optional<DataKey>* key);

enum class StackUse {
  kMount,
  kMountReadOnly,  // Like kMount, but uploads nothing.
  kCheck,          // For fsck and gc. Only reads the pending uploads in the caches that DIR/writeback lists.
  kRepair,         // For fsck --repair and gc --delete. Like kCheck, but objects can be deleted.
};

// The file system that a data stack belongs to.
struct StackOwner {
  StackOwner(const FsDir& directory)  // NOLINT(google-explicit-constructor)
      : fs(directory.description()), name(directory.path()), dir(&directory) {}
  // For a cluster file system. `announce` records the cache directories before the first pending upload.
  StackOwner(const FsDescription& description, std::string named, std::function<Status()> announce = nullptr)
      : fs(description), name(std::move(named)), before_writeback(std::move(announce)) {}

  const FsDescription& fs;     // Must outlive this object.
  std::string name;            // For messages.
  const FsDir* dir = nullptr;  // Null for a cluster file system.
  std::function<Status()> before_writeback;
};

struct DataStack {
  std::unique_ptr<store::ObjectStore> objects;
  store::DiskCacheStore* cache = nullptr;  // A layer of `objects`, or null if there is no disk cache.
  std::optional<DataKey> key;              // Set if the file system is encrypted and its secret was given.
};

// Returns the data key, or nullopt if the file system is not encrypted. Without a secret, fails if `needed`
// is set.
Result<std::optional<DataKey>> UnwrapDataKey(const StackOwner& owner, const Secret& secret, bool needed);
// Stacks the disk cache and the codecs on `store`. `key` is the result of InitCodecs if the file system is
// being created. Returns kInvalid if the options conflict with the file system or omit a cache directory with
// pending uploads, and kAccessDenied if the secret is missing or wrong. `owner.dir` must outlive the result.
Result<DataStack> MakeDataStack(Disk& disk, const StackOwner& owner,
                                std::unique_ptr<store::ObjectStore> store, const DataStackOptions& options,
                                StackUse use, const std::optional<DataKey>& key = std::nullopt);

// Receives the amount of pending uploads. Returns false to stop waiting and leave them to the next mount.
using UploadProgress = std::function<bool(uint64_t objects, uint64_t bytes)>;

// Waits for the pending uploads at the end of a mount, as long as `keep_waiting` returns true. Returns false
// if some remain for the next mount. `name` identifies the file system in the log.
Result<bool> DrainUploads(store::DiskCacheStore& cache, const std::string& name,
                          const UploadProgress& keep_waiting);
// Durably removes DIR/writeback, if it exists. There must be no pending uploads.
Status RemoveWritebackMark(Disk& disk, const FsDir& dir);
// Logs a warning if DIR/writeback lists a cache, because a copy of the metadata then refers to objects that
// are not in the store yet.
bool WarnIfUploadsPending(Disk& disk, const FsDir& dir);  // Returns whether it has warned.

// Returns the "cache_* N" lines of .curvefs.stats.
std::string CacheStatsText(const store::DiskCacheStats& stats);

// Convert between a list of cache directories and the contents of DIR/writeback. Parsing returns kCorrupt for
// malformed text.
std::string FormatWritebackMark(const std::vector<std::string>& cache_dirs);
Result<std::vector<std::string>> ParseWritebackMark(std::string_view text);

// Returns kIo if objects that are still in use were lost before their upload. `cache` may be null.
Status CheckNoUploadsLost(const store::DiskCacheStore* cache);

}  // namespace curvefs::fs
