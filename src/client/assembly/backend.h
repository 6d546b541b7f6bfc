// The part of a FileSystem that differs between standalone and cluster mode: where the metadata is, and how
// the data store is located. Private to src/client/assembly.
#pragma once

#include <memory>
#include <optional>
#include <string>

#include "client/assembly/file_system.h"
#include "client/features/maintenance/maintainer.h"

namespace curvefs::fs {

// FileSystem calls the methods of each group in the order of their declaration.
class Backend {
 public:
  struct Store {
    OpenedObjects opened;
    std::optional<StackOwner> owner;  // Always set.
    std::optional<DataKey> new_key;   // The data key of an encrypted file system that is being created.
    bool read_only = false;           // The token allows only reads.
    meta::Squash squash;              // The users that the token squashes.
    StoreUrl url;  // With the settings of this mount. May be empty unless the store is a bucket.
    ObjectsOptions options;
    std::string fork_uuid;         // Set for a fork, whose `owner` has the UUID of its family.
    bool shares_cache = false;     // The disk cache may be in use by a mount of another member of the family.
    bool may_serve_group = false;  // The token and the options let this client be a member of group().
  };

  virtual ~Backend() = default;

  // Startup. In the steps after OpenStore, `options.vfs.read_only` is final.

  // Locates the file system and opens its data store.
  virtual Result<Store> OpenStore(const FileSystemOptions& options) = 0;
  // Opens the metadata. `opened` and the objects of `stack` remain valid until CloseMetadata returns.
  virtual Status OpenMetadata(const FileSystemOptions& options, const OpenedObjects& opened,
                              const DataStack& stack) = 0;
  // Changes the result of meta().root() to the directory `top`, which is below the current one.
  virtual void SetRoot(InodeId top) = 0;
  // Sets the vfs and data cache options that depend on the mode.
  virtual Status ConfigureVfs(FileSystemOptions* options) = 0;
  // Starts background work. `vfs` remains valid until DetachVfs returns.
  virtual void AttachVfs(vfs::Vfs& /*vfs*/) {}

  // Accessors, valid after ConfigureVfs.

  // The source, for messages.
  virtual std::string name() const = 0;
  // The lines of .curvefs.config that describe the file system.
  virtual std::string ConfigText() const = 0;
  // What a writable client of the whole file system should do at the moment. Thread-safe.
  virtual Maintainer::Duties Duties(Duration trash_retention) const = 0;
  virtual client::MetaClient& meta() = 0;
  virtual client::SnapshotClient& snapshots() = 0;
  virtual client::ForkClient* forks() { return nullptr; }
  // Whether the token is for a directory.
  virtual bool confined() const { return false; }
  // Sets the functions in `options`.
  virtual void ConfigureBackups(BackupService::Options* options) = 0;
  // See BackupService::PublishKey.
  virtual bool needs_published_key() const { return false; }
  virtual std::vector<client::HeldLock> HeldLocks() { return {}; }
  // See FileSystem::CheckRestartable.
  virtual Status CheckRestartable(const std::string& new_token) = 0;
  // Durably raises the format of a standalone directory. A metaserver needs no notice.
  virtual Status RaiseFormat(uint32_t) { return {}; }
  virtual group::CacheGroup* group() { return nullptr; }  // Valid after OpenStore.
  virtual FsDir* dir() const { return nullptr; }
  virtual metaserver::StandaloneStore* copyset() { return nullptr; }

  // Shutdown. The sequence may be repeated after a failure.

  // Called instead of the following steps if the vfs failed to flush.
  virtual void OnFlushFailed() {}
  // Makes the metadata durable and stops using it.
  virtual Status ShutdownMetadata() = 0;
  // Records that the write-back cache has no pending uploads.
  virtual Status OnUploadsFinished() = 0;
  // Records that the shutdown was clean.
  virtual Status MarkClean() { return {}; }

  // Fails all current and future requests to servers. May be called from any thread.
  virtual void GiveUp() {}

  // Destruction. Both steps are always called, even after a failed startup.

  // Stops everything that calls the vfs.
  virtual void DetachVfs() {}
  // Destroys everything that uses the data stack.
  virtual void CloseMetadata() = 0;
};

// `store` replaces the data store of the file system unless it is null.
std::unique_ptr<Backend> MakeStandaloneBackend(Disk& disk, const Clock& clock, std::string dir,
                                               std::unique_ptr<store::ObjectStore> store);
// Returns kInvalid if `source` is malformed. `meters` must outlive the result.
Result<std::unique_ptr<Backend>> MakeClusterBackend(Disk& disk, const std::string& source,
                                                    MountMeters& meters);

}  // namespace curvefs::fs
