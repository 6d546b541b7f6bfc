// Opens the data store of a file system, which is DIR/objects, a prefix in an S3 bucket or a block volume.
// Mounts and tools all use these functions.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "client/data/data_cache.h"
#include "client/local_state/fs_dir.h"
#include "client/stores/store_ownership.h"
#include "common/base/clock.h"
#include "common/base/disk.h"
#include "common/base/status.h"
#include "store/cloud/credentials.h"
#include "store/cloud/upload_headers.h"
#include "store/object_store.h"
#include "store/volume/volume_store.h"

namespace curvefs::store::cloud {
struct ClientOptions;
struct ClientStats;
}  // namespace curvefs::store::cloud

namespace curvefs::fs {

inline constexpr char kDefaultRegion[] = "us-east-1";

// The data store options of one mount. An unset option takes the stored value or else the default.
struct ObjectsOptions {
  std::optional<std::string> data;  // As in --data.
  std::optional<std::string> s3_endpoint, s3_region, s3_style, s3_ca, s3_sse, s3_storage_class;
  store::cloud::Payload s3_payload = store::cloud::Payload::kAuto;
  uint64_t s3_uploads = 16;                              // The maximum number of requests in flight.
  uint64_t s3_upload_limit = 0, s3_download_limit = 0;   // In bytes per second. 0 means no limit.
  Duration s3_timeout = std::chrono::seconds(60);        // How long an operation is retried.
  std::optional<store::cloud::Credentials> credentials;  // If set, those of this machine are not used.
  // Provides credentials if this machine has none. Called again when S3 rejects them. May be null.
  std::function<Result<store::cloud::Credentials>()> fallback_credentials;
  // Set by a mount. Opening the store fails with kInvalid if one of its local paths leads into this
  // directory.
  std::string mount_point;
  // Accepts S3 credentials that cannot delete objects. See OpenedObjects::may_delete.
  bool deletion_optional = false;
  // Whose objects the store lists and deletes; see store/family_store.h. OpenDataStore sets the first two
  // itself.
  uint32_t fork_number = 0, fork_tag = 0;
  bool with_forks = false;  // Those of all members of the family, under their stored names.
  bool as_replica = false;  // The store is the replica of the file system.
  // Opens the device of a volume. Tests replace it.
  std::function<Result<std::unique_ptr<store::BlockDevice>>(const std::string& url, bool writable)>
      open_device = store::OpenBlockDevice;

  // Whether one of the options that only apply to a store in S3 is set.
  bool has_s3_settings() const {
    return s3_endpoint || s3_region || s3_style || s3_ca || s3_sse || s3_storage_class;
  }
};

// Returns the credentials that this process's environment configures; see cloud::CredentialFinder.
Result<store::cloud::Credentials> LocalCredentials(Disk& disk, store::cloud::Provider provider);
// Also tries the fallback in `options`, and the machine's identity.
Result<store::cloud::Credentials> FindStoreCredentials(Disk& disk, store::cloud::Provider provider,
                                                       const ObjectsOptions& options,
                                                       const store::cloud::Environment& environment);
// Like getenv(3), but HOME is always set.
const char* StoreVariable(const char* name);
// Returns kInvalid if a setting in `url` is malformed.
Result<store::cloud::ClientOptions> ToClientOptions(const StoreUrl& url,
                                                    const store::cloud::Location& location,
                                                    const ObjectsOptions& options);

// Applies `options` to the `remembered` store of a file system. `fresh` means that the file system is new, so
// `options.data` selects the store. Otherwise the connection settings may change, but a different bucket or
// prefix is kInvalid. A volume may have another path. `dir` names the file system in errors.
Result<StoreUrl> ResolveStoreUrl(const StoreUrl& remembered, bool fresh, const ObjectsOptions& options,
                                 const std::string& dir);

// An open data store, and the operations on it that store::ObjectStore does not cover.
struct OpenedObjects {
  std::unique_ptr<store::ObjectStore> store;
  // Both are null unless the store is a volume. `volume_store` is a layer of `store`.
  std::shared_ptr<store::Volume> volume;
  store::VolumeStore* volume_store = nullptr;
  // Guards the writes and deletions of `store`. Null if it was opened for reading or is private to DIR.
  std::shared_ptr<StoreOwnership> ownership;
  Status writable;  // kNotOwner, with the remedy, if another copy of the metadata owns the store.
  // Switches a store in S3 to the endpoint, region and style of `url`, if they differ and the file system
  // is found there. Blocks for a few requests. Calls must not overlap.
  std::function<Status(const StoreUrl& url)> switch_endpoint = [](const StoreUrl&) { return Status(); };
  // Returns false while an S3 store has not been reached yet. A background thread keeps probing it.
  std::function<bool()> reached = [] { return true; };
  // Returns false if the probe found that the S3 credentials cannot delete. Deletions then succeed without
  // effect, which leaves their objects to `curvefs gc`.
  std::function<bool()> may_delete = [] { return true; };
  // Returns lines for .curvefs.stats.
  std::function<std::string()> stats_text = [] { return std::string(); };
  std::function<store::cloud::ClientStats()> s3_stats;  // Null unless the store is in S3.
  // See DataOptions::store_latency. Null unless the store is in S3.
  std::function<Duration()> latency;
  // Removes the marker of the store. Call it after all objects have been deleted.
  std::function<Status()> unclaim = [] { return Status(); };
  // Fails all current and future requests, so that the process can exit.
  std::function<void()> give_up = [] {};
};

// kCreate claims the store for the file system. kUse and kRead require that the store already belongs to it,
// and kRead never writes.
enum class ObjectsUse { kCreate, kUse, kRead };

// Returns the part of a directory or a bucket that `options` selects.
std::unique_ptr<store::ObjectStore> SelectFamilyMember(std::unique_ptr<store::ObjectStore> store,
                                                       const ObjectsOptions& options);

// Returns the generation of a standalone file system. `dir` must outlive the result.
std::shared_ptr<MetadataGeneration> MakeDirGeneration(FsDir& dir);
// Opens the store of a standalone file system. `dir` must outlive the result. An S3 store is probed first. If
// it cannot be reached, the result is kUnavailable or, with `may_be_unreachable`, a store that starts working
// when S3 does.
Result<OpenedObjects> OpenObjects(Disk& disk, FsDir& dir, const StoreUrl& url, const ObjectsOptions& options,
                                  ObjectsUse use, bool may_be_unreachable = false);
// Like OpenObjects, for an S3 store and any kind of file system. Uses only the UUID and the name in
// `description`. Ownership is checked against `metadata`; a caller that passes null must not write or delete
// objects.
Result<OpenedObjects> OpenS3Objects(Disk& disk, const FsDescription& description, const StoreUrl& url,
                                    const ObjectsOptions& options, ObjectsUse use,
                                    std::shared_ptr<MetadataGeneration> metadata = nullptr,
                                    bool may_be_unreachable = false);
// Opens `options.data`, which is s3://BUCKET/PREFIX or dir:PATH, without checking its marker. Only read from
// it.
Result<std::unique_ptr<store::ObjectStore>> OpenStoreOfUnknownFs(Disk& disk, const ObjectsOptions& options);

// Like OpenS3Objects, for a volume. Also returns the errors of OpenBlockDevice, Volume::Claim and
// Volume::ReadSuperblock. The store cannot write until it has an allocator
// (client/features/volumes/volume_space.h).
Result<OpenedObjects> OpenVolumeObjects(const FsDescription& description, const std::string& url,
                                        const ObjectsOptions& options, ObjectsUse use,
                                        std::shared_ptr<MetadataGeneration> metadata = nullptr);
// Creating a store among other objects fails with kNotEmpty. For that error, adds the commands that import
// them instead. `create` has the arguments of the failed command without those for the store, quoted with
// QuoteForShell, and `target` names the new file system's root.
Status SuggestImport(const Status& error, const ObjectsOptions& options, const std::string& create,
                     const std::string& target);
std::string QuoteForShell(const std::string& word);
// Makes the path in a dir: or volume: URL absolute. Returns other URLs unchanged.
std::string AbsoluteStoreUrl(const std::string& url);
// Verifies and from now on enforces the ownership of `opened->store`, a directory store. `directory` contains
// its curvefs.json. Returns kExists if that names a file system other than `uuid`.
Status GuardDirectoryStore(Disk& disk, const std::string& directory, const std::string& uuid,
                           const ObjectsOptions& options, std::shared_ptr<MetadataGeneration> metadata,
                           OpenedObjects* opened);
// Makes the unmounted standalone file system in `path` the owner of its store; see StoreOwnership::TakeOver.
// Returns kInvalid if its objects are inside the directory, and kBusy if it is in use.
Status TakeOverStore(Disk& disk, const std::string& path);
// Adjusts the data cache to a store with high latency and high parallelism.
void TuneForS3(const ObjectsOptions& objects, data::DataOptions* options);
// Adjusts the data cache to a volume of `bytes`, whose writes are synchronous and bypass the page cache.
void TuneForVolume(uint64_t bytes, data::DataOptions* options);

}  // namespace curvefs::fs
