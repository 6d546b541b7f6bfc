// FileSystem opens a standalone or a cluster file system and assembles the layers of a client: the metadata
// backend, the data stack (client/assembly/data_stack.h) and the vfs on top. It does not depend on FUSE;
// src/client/mount connects its vfs to the kernel. See docs/architecture.md.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "client/assembly/data_stack.h"
#include "client/assembly/mount_meters.h"
#include "client/control/control_server.h"
#include "client/data/data_cache.h"
#include "client/local_state/fs_dir.h"
#include "client/meta/meta_client.h"
#include "client/meta/predecessor.h"
#include "client/stores/objects.h"
#include "client/vfs/vfs.h"
#include "common/base/clock.h"
#include "common/base/disk.h"
#include "common/base/status.h"
#include "common/net/tls.h"
#include "meta/copyset/standalone_store.h"
#include "meta/model/squash.h"
#include "store/object_store.h"

namespace curvefs::client {
class ForkClient;
class SnapshotMeta;
}  // namespace curvefs::client

namespace curvefs::group {
class CacheGroup;
}

namespace curvefs::fs {

class Backend;
class Buckets;
class FileSystem;
class Maintainer;

struct FileSystemOptions {
  // Used only if the source is a directory.
  struct Standalone {
    // `engine` and `limits` configure a new file system. If set, they must match an existing one. The default
    // is the memory engine and no limits.
    std::optional<metaserver::MetaEngine> engine;
    std::optional<meta::Quota> limits;
    uint64_t seed = 0;           // Seeds the UUID and directory order of a new file system. 0 means random.
    DirLockHolder holder;        // Identifies this process to others that find the directory locked.
    bool sync_metadata = false;  // Namespace and attribute mutations are durable when they return.
    metaserver::StandaloneStoreOptions copyset;  // Open overrides `engine` and `read_only`.
  };

  // Used only if the source is mds://....
  struct Cluster {
    std::string name;           // The cluster name that the metaservers were started with, if any.
    net::TlsFiles tls;          // Either all three files or none.
    std::string token;          // The access token, if the file system requires one.
    std::string session_owner;  // A description of this client, shown to operators.
    std::string location;       // The mount point, or the program that uses the library. Printable.
    std::string client_id;      // The first word of `session_owner`, or empty. See meta/proto/client_id.h.
    std::string version;        // The program version, for operators.
    Duration timeout{};         // How long a request is retried without a reply. 0 means no limit.
    // Use delegations (docs/design/coherence.md). Without them, every mutation is durable when it returns.
    bool delegations = true;
    uint64_t metadata_cache_bytes = 256 << 20;  // The limit for cached metadata and queued operations.
    Duration idle_session_period = std::chrono::seconds(10);  // See RouterOptions::idle_period.
    std::string cache_group;                                  // Empty for none.
    std::string cache_listen;  // As the mount option: HOST:PORT, "none", or empty for the default.
  };

  using SnapshotPart = std::tuple<SnapshotId, PartitionId, InodeId>;  // See client::SnapshotMeta::Part.

  // Describes the previous process of a mount that this one continues (docs/design/client.md).
  struct Restart {
    bool crashed = false;  // Acknowledged mutations may have been lost.
    InodeId live_root;     // Its FileSystem::live_root(). Replaces `subdir`, which may have been renamed.
    std::string uuid;      // Its FileSystem::uuid(). Open fails with kStale if it finds another one.
    client::Predecessor predecessor;
  };

  ObjectsOptions objects;  // The data store.
  DataStackOptions stack;  // Compression, encryption and the disk cache.
  data::DataOptions data;
  vfs::VfsOptions vfs;   // Open prepends the settings of the file system to `vfs.config_text`.
  std::string subdir;    // The path of the top directory. It cannot lead out of the directory of a token.
  std::string snapshot;  // If not empty, this snapshot is opened, read-only, instead of the live file system.
  meta::Squash squash;   // A token can add to this; see FileSystem::squash().
  // Executes the requests to .curvefs.control, like RunControlCommand. If null, that file does not exist.
  std::function<Result<ControlFields>(FileSystem&, const ControlRequest&, ControlProgress&)> run_command;
  // Called periodically while Shutdown waits for pending uploads. May be null.
  UploadProgress on_pending_uploads;
  // Returns whether the kernel has marked the superblock read-only. May be null, and runs on any thread.
  std::function<bool()> kernel_read_only;
  std::optional<Restart> restart;
  std::vector<SnapshotPart> snapshot_parts;  // Those of an earlier process whose inode ids must stay valid.
  // These report what a later process needs for the two fields above. They may be null, and run on any
  // thread.
  std::function<void(uint64_t copyset, uint64_t session)> on_session;
  std::function<void(SnapshotPart)> on_snapshot_part;
  Standalone standalone;
  Cluster cluster;
};

// The accessors and GiveUp are thread-safe. Shutdown must not run concurrently with vfs operations.
class FileSystem {
 public:
  // Opens `source`, which is a cluster source (client/local_state/mount_source.h) or the directory of a
  // standalone file system.
  //
  // A missing or empty directory becomes a new file system, and an existing one is recovered if it was not
  // shut down cleanly. Returns kBusy if another process has it open, kExists if the directory contains
  // something else, and kUnsupportedVersion or kCorrupt if it cannot be read.
  //
  // For a cluster, returns kUnavailable if no server replies, and the errors of OpenDataStore.
  static Result<std::unique_ptr<FileSystem>> Open(std::string source, FileSystemOptions options);
  // For tests. `disk` and `clock` must outlive the result. If `store` is not null, a standalone file system
  // uses it as its data store.
  static Result<std::unique_ptr<FileSystem>> Open(Disk& disk, const Clock& clock, std::string source,
                                                  FileSystemOptions options,
                                                  std::unique_ptr<store::ObjectStore> store = nullptr);

  // Without a successful Shutdown, destruction acts like a crash: whatever was not synced is lost.
  ~FileSystem();

  // Flushes dirty data, waits for pending uploads and stops background work. After a success, the object may
  // only be destroyed. After a failure, the call may be repeated.
  Status Shutdown();
  // Fails all current and future requests to the cluster, and makes Shutdown leave pending uploads to the
  // next mount.
  void GiveUp();
  // Checks that another process could open this file system now. Unlike a running client, it needs the MDS,
  // the data store, and the files with certificates and credentials. Blocks for a few requests. Thread-safe.
  // If `new_token` is not empty, that process would use it, and it must grant the same access.
  Status CheckRestartable(const std::string& new_token);

  vfs::Vfs& vfs() { return *vfs_; }
  client::MetaClient& meta();
  client::SnapshotMeta& snapshot_meta() { return *meta_; }  // The same object as meta().
  Maintainer& maintainer() { return *maintainer_; }
  client::ForkClient* forks();  // Null for a standalone file system.
  Buckets& buckets() { return *buckets_; }
  // Call it before the first import, so that programs that cannot read imports refuse the file system.
  Status EnableImports();
  store::ObjectStore& objects() { return *stack_.objects; }
  store::DiskCacheStore* cache() { return stack_.cache; }  // Null if there is no disk cache.
  group::CacheGroup* group();                              // Null without a cache group.
  store::Warmable* warmable();                             // The cache group, or else cache().
  MountMeters& meters() { return meters_; }
  std::string MetricsText() { return meters_.MetricsText(vfs_->admin().StatsText()); }
  // Sends a request to the data store, past the caches. Returns the store's time, if it has a clock and this
  // mount may write to it.
  Result<std::optional<Timestamp>> ProbeStore();

  bool is_cluster() const { return is_cluster_; }
  bool is_fork() const { return is_fork_; }
  const std::string& uuid() const { return uuid_; }
  const std::string& wrapped_key() const {
    return wrapped_key_;
  }  // As it was when the file system was opened.
  // The top directory, which FileSystemOptions::subdir or a token may have selected.
  InodeId root() const;
  InodeId live_root() const;                  // Differs from root() only if a snapshot is mounted.
  std::vector<client::HeldLock> HeldLocks();  // Empty for a standalone file system.
  // True if the options asked for it, the token allows only reads, or store_writable() is an error.
  bool read_only() const { return read_only_; }
  Status CheckWritable() const;  // Returns kReadOnly also after a read-only remount.
  void NoteRemount();            // Follows FileSystemOptions::kernel_read_only. Thread-safe.
  // The users that the options or the token squash. The caller of the Vfs must apply this.
  const meta::Squash& squash() const { return squash_; }
  // An error, with the remedy, if another copy of the metadata owned the data store at the time of Open.
  const Status& store_writable() const { return opened_.writable; }

  // The directory and the metadata store of a standalone file system. Both are null for a cluster.
  FsDir* dir() const;
  metaserver::StandaloneStore* copyset();

 private:
  FileSystem();
  Status Init(Disk& disk, const Clock& clock, FileSystemOptions options);
  // `writable` is the error for modifications of snapshots and backups.
  void StartMaintainer(const Status& writable, bool in_s3, const Clock& clock, bool background);
  Status FinishUploads();

  std::string uuid_, wrapped_key_;
  bool is_cluster_ = false, is_fork_ = false;
  bool read_only_ = false;
  meta::Squash squash_;
  std::atomic<bool> gave_up_{false};
  UploadProgress on_pending_uploads_;
  std::function<bool()> kernel_read_only_;

  // Each member uses those above it. The destructor closes the parts of `backend_` that use later members.
  MountMeters meters_;
  std::unique_ptr<Backend> backend_;
  OpenedObjects opened_;  // Its `store` has been moved into `stack_`.
  std::unique_ptr<Buckets> buckets_;
  DataStack stack_;
  store::ObjectStore* uncached_store_ = nullptr;  // Owned by `stack_`.
  std::unique_ptr<client::SnapshotMeta> meta_;
  std::unique_ptr<vfs::Vfs> vfs_;
  std::unique_ptr<Maintainer> maintainer_;
};

}  // namespace curvefs::fs
