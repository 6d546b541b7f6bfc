// What lies between a file system and the store of its objects: codes (compression, encryption) and the disk
// cache, in this order, so that the cache holds coded bytes.
//
// Codes are chosen when the file system is made, and kept in curvefs.toml, or by the MDS of a cluster. The
// cache is chosen at each mount; but what waits in it for its upload belongs to the file system, so
// DIR/writeback of a standalone one names the cache directories from before the first object waits until none
// does (docs/FORMATS.md "DIR"). Of a cluster's the MDS knows them (waiting_caches.h).
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/disk.h"
#include "base/status.h"
#include "fs/fs_dir.h"
#include "object/cache/disk_cache_store.h"
#include "object/codec/codec_store.h"
#include "object/object_store.h"

namespace curvefs::fs {

// What opens an encrypted file system; both empty: nothing was given.
struct Secret {
  std::string passphrase;
  std::string rsa_pem;
  bool from_environment = false;  // if so, a file system without encryption ignores it with a warning
  bool given() const { return !passphrase.empty() || !rsa_pem.empty(); }
};
// Reads the files, those that are named; `environment` (may be null) is the passphrase if no file is named.
// kInvalid: more than one, or an empty one.
Result<Secret> ReadSecret(Disk& disk, const std::string& passphrase_file, const std::string& rsa_file,
                          const char* environment);
inline constexpr const char* kPassphraseVariable = "CURVEFS_PASSPHRASE";

struct DataStackOptions {
  std::vector<std::string> cache_dirs;  // absolute; none: no disk cache
  uint64_t cache_bytes = uint64_t{100} << 30;
  double free_space_ratio = 0.1;
  bool writeback = false;
  uint32_t upload_threads = 8;
  std::optional<object::Compression> compress;  // of a new file system; of an existing one it must be this
  Secret secret;
};

// The codes of a new file system: a fresh data key, wrapped, if there is a secret.
Status ChooseCodes(const DataStackOptions& options, FsDescription* fresh, std::optional<DataKey>* key);

enum class StackUse {
  kMount,
  kMountReadOnly,  // nothing is uploaded
  kCheck,          // fsck, gc without changes: the cache is only looked at, where DIR/writeback says
  kRepair,         // fsck --repair, gc --delete: as kCheck, and objects can be deleted
};

// Whose objects they are.
struct StackOwner {
  StackOwner(const FsDir& directory)  // NOLINT(google-explicit-constructor): a DIR is one
      : fs(directory.description()), name(directory.path()), dir(&directory) {}
  // A cluster's, by its name for messages. `announce`: notes that objects will wait in the cache directories.
  StackOwner(const FsDescription& description, std::string named, std::function<Status()> announce = nullptr)
      : fs(description), name(std::move(named)), before_writeback(std::move(announce)) {}

  const FsDescription& fs;  // outlives it
  std::string name;
  const FsDir* dir = nullptr;  // with DIR/writeback; null: a cluster's
  std::function<Status()> before_writeback;
};

struct DataStack {
  std::unique_ptr<object::ObjectStore> objects;
  object::DiskCacheStore* cache = nullptr;  // within `objects`; null: none
};
// `key`: of ChooseCodes, for a file system that is just being made. kInvalid: the options do not suit the
// file system, or what waits in a cache would be missed; kAccessDenied: the secret is missing or wrong.
// The directory of `owner` outlives the stack.
Result<DataStack> MakeDataStack(Disk& disk, const StackOwner& owner,
                                std::unique_ptr<object::ObjectStore> store, const DataStackOptions& options,
                                StackUse use, const std::optional<DataKey>& key = std::nullopt);

// Lines "fs.compress = …" and "fs.encrypted = …" for .config.
std::string CodesText(const FsDescription& fs);

// The end of a mount: waits for the uploads while `go_on` says so. False: some are left, and wait for the
// next mount; that is no error. `name` is for messages.
Result<bool> FinishUploads(object::DiskCacheStore& cache, const std::string& name,
                           const std::function<bool(uint64_t objects, uint64_t bytes)>& go_on);
// Nothing waits any more: takes DIR/writeback away.
Status RemoveWritebackMark(Disk& disk, const FsDir& dir);
// For who copies the metadata: logs where objects wait for their upload, if any do.
void WarnIfUploadsWait(Disk& disk, const FsDir& dir);

// Lines "cache_… N" for .stats.
std::string CacheStatsText(const object::DiskCacheStats& stats);

// The content of DIR/writeback.
std::string FormatWritebackMark(const std::vector<std::string>& cache_dirs);
Result<std::vector<std::string>> ParseWritebackMark(std::string_view text);  // kCorrupt

// Returns kIo if objects that are still in use were lost before their upload. `cache` may be null.
Status CheckNoUploadsLost(const object::DiskCacheStore* cache);

}  // namespace curvefs::fs
