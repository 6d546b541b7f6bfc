// CacheDisk manages one cache directory of one file system. See docs/reference/formats.md.
//
//   <cache dir>/<uuid>/read/     the read cache
//   <cache dir>/<uuid>/write/    pending uploads; each also has a hard link in read/
//   <cache dir>/<uuid>/damaged/  pending uploads that were quarantined
//
// read/ and write/ are directory stores, so all reads are verified. DiskCacheStore decides what is cached and
// what is evicted. All I/O has the time limits of common/base/timed_calls.h, and fails with kUnavailable
// after them.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "common/base/disk.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "common/base/timed_disk.h"
#include "store/cache/cache_order.h"
#include "store/object_store.h"

namespace curvefs::store {

// Thread-safe once opened.
class CacheDisk {
 public:
  struct PendingUpload {
    CachedObject object;
    uint32_t digest = 0;
  };
  // What Open found in the directory.
  struct ScanResult {
    std::vector<CachedObject> cached;  // Least recently used first. Excludes the pending uploads.
    std::vector<PendingUpload> pending;
    uint64_t foreign = 0;  // Unrecognized files. They are removed from read/, but not from write/.
    uint64_t torn = 0;     // Incomplete files in write/, which were never synced. They are removed.
  };

  // Creates and locks <dir>/<uuid>, and scans it. Returns kBusy if another process holds the lock. If
  // `read_only`, it creates, removes and locks nothing, and treats a missing directory as empty.
  static Result<std::unique_ptr<CacheDisk>> Open(Disk& disk, const std::string& dir, const std::string& uuid,
                                                 bool read_only, DiskTimeouts timeouts, ScanResult* found);

  const std::string& path() const { return path_; }
  ObjectStore& read() { return *read_; }
  ObjectStore& write() { return *write_; }

  // Deletes a file of read/. If the disk hangs, leaves it for TakeUndeleted.
  void DeleteCached(const ObjectName& name);
  std::set<ObjectName> TakeUndeleted();
  // Creates the link in read/ for a file in write/.
  Status LinkForReading(const ObjectName& name);
  // Removes a file from write/. A crash can bring it back until SyncRemoved has succeeded for it. If the
  // removal fails, SyncRemoved retries it.
  Status RemoveWritten(const ObjectName& name);
  // Makes the removals of these objects durable. Does no I/O for those that already are.
  Status SyncRemoved(std::span<const ObjectName> names);
  Status SyncAllRemoved();
  // Moves a damaged file from write/ to damaged/ for inspection. It becomes durable like RemoveWritten.
  Status Quarantine(const ObjectName& name);

  // Checks that the directory is still the one that Open prepared. If another process has emptied, deleted or
  // replaced it, prepares and locks it again, with the same checks as Open. If that fails, the disk is
  // detached: it is out of use until a later call succeeds.
  void Recover();
  // A check before the directory is used by path. Calls Recover if the LOCK file is no longer ours. Reads
  // from read() need no such call, because they fail with kNotFound then.
  bool IsAttached();
  // ConsumeChanged returns true once after Recover has changed something or MarkChanged was called. The
  // caller must then verify all objects.
  void MarkChanged() { changed_ = true; }
  bool ConsumeChanged() { return changed_.exchange(false); }
  // Returns false if the object's file is known to be missing from write/ (`written`) or from read/.
  bool HasFile(const ObjectName& name, bool written);
  // Reads an object of write/. If its file was deleted, uses a descriptor that is still open or the link in
  // read/. Returns kNotFound if neither exists.
  Result<std::shared_ptr<Buffer>> ReadWritten(const ObjectName& name, uint32_t digest);
  // Durably recreates a deleted file of write/ from ReadWritten. Returns false if the file exists already,
  // and kNotFound if the data is gone.
  Result<bool> Restore(const ObjectName& name, uint32_t digest);
  // Makes files of write/ durable.
  Status SyncWritten(std::span<const ObjectName> names);

  // Saves the LRU order for the next Open.
  Status SaveOrder(std::span<const CachedObject> objects);
  Result<DiskSpace> Space() { return disk_.Space(path_); }

  // Records the result of an operation on this disk. After kMaxErrors disk errors, logs an error and takes
  // the disk out of use.
  void RecordResult(const Status& status);
  bool out_of_use() const {
    return failed_.load(std::memory_order_relaxed) || detached_.load(std::memory_order_relaxed) ||
           disk_.calls().avoided();
  }
  // Makes a call that needs the disk, so that stalled() is current. Takes up to DiskTimeouts::brief.
  void Probe() { (void)Space(); }
  bool stalled() const { return disk_.calls().stalled(); }
  bool dead() const { return disk_.calls().dead(); }
  // Describes why the disk is out of use or late. Otherwise returns an empty string.
  std::string CurrentProblem() const;
  uint64_t errors() const { return errors_.load(std::memory_order_relaxed); }

 private:
  static constexpr uint64_t kMaxErrors = 3;
  static constexpr size_t kMaxUnsyncedRemovals = 1024;

  CacheDisk(Disk& disk, std::string path, DiskTimeouts timeouts);
  std::string DamagedDir() const { return path_ + "/damaged"; }
  Status CheckPrivate(int depth);
  Status MakeDirs(const std::string& dir);
  Status Acquire() CURVEFS_REQUIRES(recover_mu_);
  uint64_t IdentifyLockFile();
  bool HoldsLockFile();
  Status ScanWrite(bool read_only, ScanResult* found);
  Result<std::optional<PendingUpload>> RepairFooter(const ObjectName& name);
  Status ScanRead(bool read_only, ScanResult* found);
  std::vector<CachedObject> LoadOrder();
  Status SyncRemovedDirs(const std::set<std::string>& dirs) CURVEFS_REQUIRES(removals_mu_);

  TimedDisk disk_;
  const std::string path_;
  std::string resolved_path_;  // `path_` without symbolic links, as of Open.
  std::unique_ptr<ObjectStore> read_, write_;
  std::atomic<uint64_t> errors_{0};
  std::atomic<bool> failed_{false};
  std::atomic<bool> detached_{false};  // The directory was removed and could not be prepared again.
  std::atomic<bool> changed_{false};
  // IdentifyLockFile() for lock_, or 0 if read-only. Shared with calls that may be abandoned.
  const std::shared_ptr<std::atomic<uint64_t>> lock_identity_ = std::make_shared<std::atomic<uint64_t>>(0);
  Mutex recover_mu_;  // Held during the I/O of Recover and Restore.
  std::unique_ptr<File> lock_ CURVEFS_GUARDED_BY(recover_mu_);
  std::shared_ptr<File> new_root_ CURVEFS_GUARDED_BY(recover_mu_);  // write/, if Recover has prepared it.

  // Held while directories are synced, so that a removal is always either in removals_ or durable.
  Mutex removals_mu_;
  // Removals that are not durable yet, with the directory that needs a sync.
  std::set<std::pair<std::string, ObjectName>> removals_ CURVEFS_GUARDED_BY(removals_mu_);
  // Files whose removal failed. There are few, because such a disk is soon out of use.
  std::set<ObjectName> unremoved_ CURVEFS_GUARDED_BY(removals_mu_);

  Mutex undeleted_mu_;  // A leaf in the lock order.
  std::set<ObjectName> undeleted_ CURVEFS_GUARDED_BY(undeleted_mu_);
};

}  // namespace curvefs::store
