// The metadata service as a mount sees it. fs::LocalMeta implements MetaClient on the copyset in the same
// process, and ClusterMeta by routing to metaservers. SnapshotMeta adds the read-only views to either.
//
// All methods are thread-safe and block until the operation is acknowledged. An acknowledged mutation is not
// necessarily durable; see MetaClient::Sync.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/model/file_locks.h"
#include "meta/model/ops/operations.h"
#include "meta/model/records.h"

namespace curvefs::client {

// The name of the hidden directory that lists the snapshots of its parent.
inline constexpr std::string_view kSnapshotsName = ".snapshots";

// The ids of /.trash and its contents satisfy IsSnapshotInode.
inline constexpr InodeId kTrashDirectory =
    MakeInodeId(PartitionId(kSnapshotsDirectoryPartition.value - 1), 1);
constexpr bool IsTrashInode(InodeId id) {
  return PartitionOf(id) == PartitionOf(kTrashDirectory);
}

// Executes the operations that have a descriptor (meta/model/ops/operations.h).
class NamespaceClient {
 public:
  virtual ~NamespaceClient() = default;

  virtual FsId fs() const = 0;
  // The file system id in the names of objects. See meta::SuperBlock.
  virtual FsId object_fs() const { return fs(); }
  // The directory that is mounted.
  virtual InodeId root() const = 0;
  virtual InodeId fs_root() const { return kRootInode; }  // It differs in the fork of a directory.
  // Returns the partitions that the mount knows. With `refresh`, it first tries to learn about new ones.
  virtual std::vector<PartitionId> KnownPartitions(bool refresh) = 0;

  // Executes one operation, for example Execute(meta::UnlinkOp{parent, name}).
  template <meta::Operation Op>
  Result<typename Op::Reply> Execute(const Op& op) {
    Result<meta::AnyReply> reply = ExecuteAny(op);
    if (!reply) return Fail(std::move(reply).error());
    return std::get<typename Op::Reply>(*std::move(reply));
  }
  // Like Execute, for an operation whose type is known only at run time. The reply holds its Reply type.
  virtual Result<meta::AnyReply> ExecuteAny(const meta::AnyOp& op) = 0;

  // Shorthands for the most common reads.
  Result<meta::Inode> Lookup(InodeId parent, std::string_view name) {
    return Execute(meta::LookupOp{parent, name});
  }
  Result<meta::Inode> GetInode(InodeId inode) { return Execute(meta::GetInodeOp{inode}); }
  Result<std::vector<meta::DirEntry>> List(InodeId dir, uint64_t cookie, uint32_t max, bool with_inodes) {
    return Execute(meta::ReadDirOp{dir, cookie, max, with_inodes});
  }

  // Creates a directory in the given partition, regardless of its parent's partition.
  virtual Result<meta::Inode> CreateIn(PartitionId, const meta::CreateOp& op) { return Execute(op); }

  // Creates a file and opens it like MetaClient::OpenInode. With an empty name, the file is an orphan
  // (O_TMPFILE).
  virtual Result<meta::Inode> CreateOpen(const meta::CreateOp& op) = 0;
  // Reports that this mount no longer has the orphan open, so that it can be purged in the background.
  virtual void ReleaseOrphan(InodeId inode) = 0;
};

struct ListedLock {
  meta::FileLock lock;
  std::string client;              // The description of its session; see meta/proto/client_id.h.
  std::optional<Duration> waited;  // Set if the lock is only requested.
};

// The usage of a whole file system.
struct MetaUsage {
  uint64_t inodes = 0;
  uint64_t bytes = 0;
};

// The usage of the subtree below a directory, not counting the directory itself.
struct DirUsage {
  uint64_t files = 0;  // All inodes except directories.
  uint64_t subdirs = 0;
  uint64_t bytes = 0;  // The sum of the lengths of regular files.
  uint64_t entries() const { return files + subdirs; }
};

// A directory's quota and its current usage. The root's quota is the capacity of the file system.
struct Limit {
  InodeId dir;
  meta::Quota quota;
  DirUsage used;
};

// Usage accounting and quotas.
class QuotaClient {
 public:
  virtual ~QuotaClient() = default;

  virtual Result<MetaUsage> Usage() = 0;

  // Starts tracking usage per directory, unless it is tracked already. May have to read every inode.
  virtual Status TrackUsage() = 0;
  // Whether writers must call AnnounceLength. Cheap.
  virtual bool tracks_usage() const = 0;
  virtual Result<DirUsage> UsageBelow(InodeId dir) = 0;
  // Charges buffered data that will make the file `end` bytes long. Returns kNoSpace or kQuotaExceeded, and
  // charges nothing, if a limit is exceeded. With `exactly`, sets the announcement to `end` without a check.
  // A file without a name is charged from this call until ReleaseOrphan.
  virtual Status AnnounceLength(InodeId file, uint64_t end, bool exactly) = 0;
  // Estimates how many bytes the file may grow by. The result is negative if a limit is exceeded, and
  // kUnlimitedHeadroom if none applies. Sends a request only if the file system has quotas.
  virtual Result<int64_t> HeadroomBytes(InodeId file) = 0;
  // Returns whether the inode's copyset has reported any quota that is checked only when data is committed.
  virtual bool HasQuotas(InodeId) { return false; }
  // Returns the quotas that apply to an inode, innermost first.
  virtual std::vector<Limit> LimitsAbove(InodeId inode) = 0;
  // Durably sets the quota of a directory, a user or a group, or removes it if it is zero. On the root, where
  // the implementation allows it, this sets the capacity of the file system.
  virtual Status SetQuota(InodeId dir, const meta::Quota& quota) = 0;
  virtual Result<std::vector<Limit>> ListQuotas() = 0;
  // Returns the users and groups that own inodes or have a quota. See meta/model/owner_subject.h.
  virtual Result<std::vector<Limit>> ListOwners() = 0;
  // Recounts the usage of all directories and returns those whose counters were wrong; a long list is
  // truncated. With `repair`, corrects the counters.
  virtual Result<std::vector<InodeId>> CheckUsage(bool repair) = 0;
};

// Names that other mounts are about to modify.
struct NameRecall {
  bool all = false;                                    // Any name may be affected.
  std::vector<InodeId> directories;                    // Any name in these may be affected.
  std::vector<std::pair<InodeId, std::string>> names;  // These will change. Each has its directory.
};

// The committed state of the data of a file.
struct FileVersion {
  InodeId inode;
  uint64_t version = 0, length = 0;
};

// Callbacks for a cache above the client, such as the kernel's. They must return quickly and must not call
// the metadata client.
struct AttributeWatcher {
  // The attributes of these inodes are about to change, by this mount or another. The mutation does not
  // become visible before the callback returns. An empty span means all inodes.
  std::function<void(std::span<const InodeId>)> changed;
  // Returns true if none of the names is cached. Otherwise the mutation waits until the watcher calls `done`,
  // from another thread, or until the time from MetaClient::NameTtl has passed.
  std::function<bool(const NameRecall&, std::function<void()> done)> names_recalled;
  // Another mount may have changed a file of MetaClient::WatchData. Returns true if no stale data of it is
  // cached. Otherwise the writer waits, for a limited time, until the watcher calls `done` from another
  // thread. `done` may be null.
  std::function<bool(const FileVersion&, std::function<void()> done)> data_changed;
};

// Commits the current dirty data of files whose commit is deferred (MetaClient::DeferData), and returns
// those for which that failed. `urgent` means that a caller or another mount is waiting. It runs on a thread
// of the client, and may block and call the client.
using DeferredDataHandler = std::function<std::vector<InodeId>(std::span<const InodeId> files, bool urgent)>;

// What one inode has lost because a session with a metaserver ended.
struct SessionLoss {
  InodeId inode;
  bool data = false;        // Acknowledged writes or truncations were not committed.
  bool creation = false;    // The inode does not exist.
  bool metadata = false;    // Changes to its attributes, names or entries were not committed.
  bool write_lock = false;  // A write lock has expired, so its dirty data must not be committed.
  bool deleted = false;     // This mount had removed its last name.
};
// Is called before any mutation or sync can observe the loss. It runs under locks of the client, so it must
// neither block nor call the client.
using LossWatcher = std::function<void(const SessionLoss&)>;

// The lines of the statistics file, by name. Each session adds its counters to them.
using CounterSums = std::map<std::string_view, uint64_t>;

class ClusterMeta;
struct CopysetSession;

// The methods that are not virtual concern the mount's session with the inode's copyset. There is no such
// session for a standalone file system, or for an inode of a snapshot.
class MetaClient : public NamespaceClient {
 public:
  explicit MetaClient(ClusterMeta* cluster = nullptr) : cluster_(cluster) {}
  ClusterMeta* cluster() const { return cluster_; }  // Null for a standalone file system.
  // Returns the clock on which all clients of the file system agree. For a standalone one, that is `local`.
  const Clock& SharedClock(const Clock& local = Clock::System()) const;

  // Returns the *view* `.snapshots` of a live directory other than the root, or kNotFound if the newest
  // snapshot lacks that directory. Lookup does not find a view, so a real entry takes precedence.
  virtual Result<meta::Inode> FindView(InodeId) { return Fail(Code::kNotFound); }
  // Returns whether the inode is a result of FindView. Neither its name nor its entries may be cached.
  virtual bool IsView(InodeId) { return false; }
  // For an entry of a view, returns the parent that it has below the `.snapshots` of the root.
  virtual Result<InodeId> FormerParentOf(InodeId) { return Fail(Code::kInvalid); }

  // Sets the access time after a read. Other mounts may see the update late, and a crash may lose it.
  Status NoteAccess(InodeId inode, Timestamp time);
  // Registers one open of an inode, so that it is not purged if another mount removes its last name. Returns
  // kStale if it is already gone. Each successful call must be matched by NoteClosed.
  Result<meta::Inode> OpenInode(InodeId inode);
  void NoteClosed(InodeId inode);

  // ---- The chunk records that map file data to objects. See meta/model/ops/file_data.h for the rules.
  // Returns the records that overlap [offset, offset + len).
  virtual Result<std::vector<meta::ChunkRecord>> GetChunkRecords(InodeId inode, uint64_t offset,
                                                                 uint64_t len) = 0;
  virtual Result<std::vector<Result<meta::AppendReply>>> AppendChunks(
      const std::vector<meta::AppendRequest>& requests) = 0;
  virtual Result<std::vector<Status>> ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) = 0;
  // Returns the next few packs of which less than half is in use, as candidates for repacking.
  virtual std::vector<meta::SharedObject> NextUnderusedPacks(uint32_t max) = 0;
  // Allocates `n` consecutive object ids and returns the first.
  virtual Result<ObjectId> AllocateObjectIds(PartitionId partition, uint32_t n) = 0;

  // ---- Advisory locks across mounts. A standalone file system does not support them.
  // Acquires, converts or releases a lock without waiting. Returns kWouldBlock if another owner holds a
  // conflicting lock, and kNoMemory if there are too many locks.
  Status SetLock(InodeId, const meta::FileLock&);
  // Returns a lock that conflicts with the given one, if any (F_GETLK).
  Result<std::optional<meta::FileLock>> LockConflict(InodeId, const meta::FileLock&);
  // Returns the holders and the waiters of the file's locks, on all mounts.
  Result<std::vector<ListedLock>> ListLocks(InodeId);
  // Returns whether this mount holds a lock on the file that matches the predicate.
  bool HoldsLock(InodeId, const std::function<bool(const meta::FileLock&)>&);
  // Returns whether this mount has lost a lock on the file, which its owner still relies on. Sends no
  // request.
  bool HasLostLock(InodeId);
  // Releases this mount's locks on the file that match the predicate. Returns whether there were any.
  bool ReleaseLocks(InodeId, const std::function<bool(const meta::FileLock&)>&);
  // Returns kFenced if this mount has lost a write lock on the file and the lock's owner has neither released
  // nor reacquired it. The file's data must not be modified in that state. Sends no request.
  Status CheckLocks(InodeId);

  // ---- How long cached metadata stays valid while other mounts modify the file system
  // Whether other mounts may modify the file system. The other methods matter only if they may.
  bool shared() const { return cluster_ != nullptr && !IsSnapshotInode(root()); }
  // Returns how much longer these attributes stay valid, unless the watcher is notified about the inode or
  // has been since they were requested. Zero means that they must not be cached.
  Duration AttrTtl(const meta::Inode&);
  // Given (directory, name, inode), returns how much longer the name refers to that inode, unless the watcher
  // is notified about it or has been since it was looked up. Zero means that it must not be cached.
  Duration NameTtl(InodeId, std::string_view, InodeId);
  // Sets the watcher. Passing an empty one removes it and waits for running callbacks.
  void WatchAttributes(AttributeWatcher);
  // Has changes of an open file reported to AttributeWatcher::data_changed, until its last NoteClosed.
  void WatchData(InodeId file);
  // Waits, for a limited time, until the watchers on other mounts have seen the commits of the file's data.
  void AwaitWatchers(InodeId file);
  // Call after WatchData. Returns when every later change of the file will wait for this client's notice.
  void ConfirmWatch(InodeId file);

  // Returns whether a delegation covers the inode, so that its mutations probably need no round trip.
  bool IsDelegated(InodeId);
  // Tries to make the file's current dirty data count as complete without storing it now. If this returns
  // true, the handler stores it shortly, and before any other mount can access the file. With `version`, it
  // fails if Inode::version differs. Never blocks. The caller must keep flushes of the file from running.
  bool DeferData(InodeId, std::optional<uint64_t> version);
  bool IsDataDeferred(InodeId);
  // Sets the handler. Passing an empty one removes it and waits for running callbacks.
  void HandleDeferredData(DeferredDataHandler);

  // ---- Quotas and durability
  // The quotas of the live file system. Do not pass it an inode of a snapshot.
  virtual QuotaClient& quotas() = 0;
  // Like the methods of quotas(), for any inode that this client has returned.
  virtual Result<DirUsage> UsageBelow(InodeId dir) { return quotas().UsageBelow(dir); }
  virtual std::vector<Limit> LimitsAbove(InodeId inode) { return quotas().LimitsAbove(inode); }

  // Waits until all acknowledged mutations are durable, together with the objects that they refer to, or have
  // been reported to the LossWatcher.
  virtual Status Sync() = 0;
  // Like Sync, but does not wait for the copysets of other partitions. Unless it is `urgent`, it waits for
  // the regular batches and packs instead of cutting them short.
  Status SyncPartition(PartitionId partition, bool urgent);
  // Like Sync, for all copysets except that of `partition`.
  Status SyncOtherCopysets(PartitionId partition);
  // Sets the watcher. Passing null removes it and waits for a running call.
  void WatchLosses(LossWatcher watcher);
  // Returns counters for the statistics file, one "name value" pair per line.
  virtual std::string StatsText() = 0;

 private:
  // Returns null if the inode has no session.
  Result<std::shared_ptr<CopysetSession>> SessionFor(InodeId inode);
  std::shared_ptr<CopysetSession> FindSession(
      InodeId inode);  // Also null if the mount holds nothing in the copyset.

  ClusterMeta* const cluster_;
};

}  // namespace curvefs::client
