// Where a file system keeps its objects, and the way there: in DIR/objects, or in an S3 bucket. The one place
// that opens the store, for mount, fsck and all others.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/clock.h"
#include "base/disk.h"
#include "base/status.h"
#include "data/data_cache.h"
#include "fs/fs_dir.h"
#include "fs/store_ownership.h"
#include "object/object_store.h"
#include "object/s3/credentials.h"

namespace curvefs::fs {

// What the knobs of one mount say. What is not given is as remembered, or else by default.
struct ObjectsOptions {
  std::optional<std::string> data;  // "s3://BUCKET/PREFIX"
  std::optional<std::string> s3_endpoint, s3_region, s3_style, s3_ca, s3_sse, s3_storage_class;
  bool s3_sign_payload = true;
  uint64_t s3_uploads = 16, s3_downloads = 32;          // at once
  uint64_t s3_upload_limit = 0, s3_download_limit = 0;  // bytes per second; 0: none
  Duration s3_timeout = std::chrono::seconds(60);       // of tries, until an operation fails
  // Where keys come from if this machine has none; asked again when S3 refuses them. May be null.
  std::function<Result<object::s3::Credentials>()> other_keys;
  // Set by a mount. Opening the store fails with kInvalid if one of its local paths leads into this
  // directory.
  std::string mount_point;

  // Whether one of the options that only apply to a store in S3 is set.
  bool has_s3_settings() const {
    return s3_endpoint || s3_region || s3_style || s3_ca || s3_sse || s3_storage_class;
  }
};

// Returns the absolute path of the S3 credentials file, which need not exist; empty if there is no home
// directory. The first call resolves a relative path, so a daemon calls it before it changes its directory.
const std::string& S3CredentialsFile();
// Those of this process's environment, as s3::FindCredentials.
Result<object::s3::Credentials> OwnS3Keys(Disk& disk);

// The place of a file system's objects, from what curvefs.toml says and what is given now. `fresh`: none is
// kept there yet, so the given one counts. Otherwise the way to the store may change (endpoint, region,
// style, CA), the store may not: kInvalid.
Result<StoreUrl> ChoosePlace(const StoreUrl& remembered, bool fresh, const ObjectsOptions& options,
                             const std::string& dir);

// The store of a file system's objects, opened.
struct OpenedObjects {
  std::unique_ptr<object::ObjectStore> store;
  // Guards the writes and deletions of `store`. Null if it was opened for reading or is private to DIR.
  std::shared_ptr<StoreOwnership> ownership;
  Status writable;  // kReadOnly, with the remedy: another copy of the metadata owns the store
  // Switches a store in S3 to the endpoint, region and style of `place`, if they differ and the file system
  // is found there. Blocks for a few requests. Calls must not overlap.
  std::function<Status(const StoreUrl& place)> switch_endpoint = [](const StoreUrl&) { return Status(); };
  // False: a store in S3 could not be reached. It is looked for in the background, and used when it is there.
  std::function<bool()> reached = [] { return true; };
  std::function<std::string()> stats_text = [] { return std::string(); };  // lines for .stats
  // Takes away what says whose the place is, when all objects are deleted.
  std::function<Status()> unclaim = [] { return Status(); };
  // Nothing more is waited for, and what the store is asked fails: for the end of a process.
  std::function<void()> give_up = [] {};
};

// kMake: the place becomes this file system's. kUse, kRead: it must be. In each case a store in S3 is probed
// first; with kRead nothing is written to it. kUnavailable: it cannot be reached.
// With `may_be_unreachable` that is no error, and the store is used once it can be reached.
enum class ObjectsUse { kMake, kUse, kRead };
// `dir` outlives the result.
Result<OpenedObjects> OpenObjects(Disk& disk, FsDir& dir, const StoreUrl& place,
                                  const ObjectsOptions& options, ObjectsUse use,
                                  bool may_be_unreachable = false);
// Those in S3 (`place.data` is not empty) of the file system that is described: its uuid and name. Ownership
// is checked against `metadata`; a caller that passes null must not write or delete objects.
Result<OpenedObjects> OpenS3Objects(Disk& disk, const FsDescription& description, const StoreUrl& place,
                                    const ObjectsOptions& options, ObjectsUse use,
                                    std::shared_ptr<MetadataGeneration> metadata = nullptr,
                                    bool may_be_unreachable = false);
// Verifies and from now on enforces the ownership of `opened->store`, a directory store. `directory` contains
// its curvefs.json. kExists: that belongs to another file system than `uuid`.
Status GuardDirectoryStore(Disk& disk, const std::string& directory, const std::string& uuid,
                           std::shared_ptr<MetadataGeneration> metadata, OpenedObjects* opened);
// Makes the unmounted standalone file system in `path` the owner of its store; see StoreOwnership::TakeOver.
// kInvalid: its objects are inside the directory. kBusy: it is in use.
Status TakeOverStore(Disk& disk, const std::string& path);
// What suits a store that takes its time for each request, and many at once.
void TuneForS3(const ObjectsOptions& objects, data::DataOptions* options);
// Objects are encrypted and metadata are not: no content goes there. kInvalid: --inline-max asks for that.
Status TuneForEncryption(data::DataOptions* options);

}  // namespace curvefs::fs
