// DiskCacheStore puts a read cache, and optionally a write-back cache, on local disks in front of another
// store.
//
// Reads. Cached objects are verified against their digest; a damaged one is dropped and read from the store.
// A miss fetches and caches the whole object if the read covers it, if the read is large (kWholeFrom), or if
// the object also missed recently. Otherwise only the requested range is fetched, so a single small read does
// not download a whole block. A file in a pack is cached separately, as a part, until the rules of
// pack_budget.h favor the whole pack. Concurrent reads from the start of an object share one request.
//
// Writes. Without write-back, Put writes to the store and then caches the object, best effort. With
// write-back, Put writes to a cache disk and Sync makes that durable. The object is then a "pending upload",
// which background threads retry until it succeeds, if necessary after a restart. Reads, listings and
// deletions treat a pending upload as if it were in the store. If pending uploads fill the cache, Put writes
// directly to the store.
//
// A failing, full, slow or hung disk affects only speed and pending uploads, never data that is in the store.
// The same holds if another process deletes or replaces a cache directory; see CheckDisks.
//
// Thread-safe. mu_ is never held during I/O. Only the lock of a TimedCalls is acquired under it.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <unordered_map>
#include <vector>

#include "common/base/buffer.h"
#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/disk.h"
#include "common/base/mutex.h"
#include "store/cache/cache_disk.h"
#include "store/cache/cache_index.h"
#include "store/cache/fill_queue.h"
#include "store/cache/warmable.h"
#include "store/forwarding_store.h"
#include "store/pack_budget.h"

namespace curvefs::store {

struct DiskCacheOptions {
  std::vector<std::string> dirs;              // One per disk. Objects are distributed by hash.
  std::string uuid;                           // The file system's UUID, which names its subdirectory.
  uint64_t size_bytes = uint64_t{100} << 30;  // The limit for all disks together.
  double free_space_ratio = 0.1;              // The fraction of each disk that the cache leaves free.
  bool writeback = false;
  // The cache serves a cache group. It then prefers whole packs, and a download waits for its disks before it
  // skips a fill.
  bool serves_group = false;
  bool read_only = false;       // Do not change the disks, and upload nothing. For fsck.
  bool pending_only = false;    // Read only pending uploads from the disks, and cache nothing. For fsck.
  uint32_t upload_threads = 8;  // With 0, pending uploads stay pending.
  // The pause after a failed upload doubles between these bounds.
  Duration min_backoff = std::chrono::milliseconds(100);
  Duration max_backoff = std::chrono::seconds(30);
  Duration check_interval =
      std::chrono::seconds(1);  // Between background calls of CheckDisks. 0 disables them.
  DiskTimeouts timeouts;        // Only the start and the uses of pending uploads wait for the full time.
  // Called before the first object becomes pending. It must durably record that some data exists only in this
  // cache. If it fails, Put writes to the store, and the next Put calls it again.
  std::function<Status()> before_writeback;
};

struct DiskCacheStats {
  uint64_t hits = 0, hit_bytes = 0, misses = 0;
  uint64_t objects = 0, bytes = 0;        // On the disks, including pending uploads.
  uint64_t fills = 0, fills_skipped = 0;  // A fill is skipped if the disk or the queue is full.
  uint64_t evicted = 0, damaged = 0, foreign = 0;
  uint64_t disk_errors = 0, disks_out = 0;
  uint64_t vanished = 0;      // Objects whose files another process has deleted.
  uint64_t lost_objects = 0;  // Objects that were lost before their upload and have not been deleted since.
  uint64_t waiting_objects = 0, waiting_bytes = 0;  // Pending uploads.
  uint64_t uploads = 0, upload_failures = 0;
  uint64_t put_through = 0;   // Puts that went directly to the store because the cache could not take them.
  std::string disk_problem;   // Describes a disk that is out of use or late, if there is one.
  bool disk_stalled = false;  // A call to a disk has not returned in time, and is still running.
};

class DiskCacheStore final : public ForwardingStore, public Warmable {
 public:
  // `disk` must outlive the store. Fails if a cache directory cannot be used; kBusy means that another
  // process has locked it. After a failure, the caller still owns `inner`.
  static Result<std::unique_ptr<DiskCacheStore>> Open(Disk& disk, std::unique_ptr<ObjectStore>&& inner,
                                                      DiskCacheOptions options);
  // Waits for the background work in progress. Pending uploads stay on the disks.
  ~DiskCacheStore() override;

  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override;
  Status Sync(std::span<const ObjectName> names) override;
  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override;
  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override;
  // Returns kBusy if the object's upload is in flight and does not finish soon, and kUnavailable if the
  // object was removed from the disks but the store is unreachable. In both cases the caller must retry.
  Status DeleteMany(std::span<const ObjectName> names) override;
  Result<ObjectStat> Stat(const ObjectName& name) override;
  Result<Timestamp> WrittenAt(const ObjectName& name) override;
  Status ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) override;

  // Waits until all pending uploads are done. Periodically calls `keep_going`, if it is set, with the
  // remaining objects and bytes. Returns kInterrupted if that returns false, or if this process cannot
  // upload, and kUnavailable if the remaining objects are on disks that hang.
  Status Drain(const std::function<bool(uint64_t objects, uint64_t bytes)>& keep_going);
  // Returns true, and starts a new round, if every object that was pending at the start of the current round
  // has been uploaded and durably removed from write/. A caller that registered the cache in before_writeback
  // uses this to report progress.
  Result<bool> AdvanceUploadRound();
  // Calls `forget` to undo before_writeback, which is then called again before the next object becomes
  // pending. Returns kBusy if there are pending uploads.
  Status EndWriteback(const std::function<Status()>& forget);
  // Saves the LRU order for the next start. Best effort.
  void SaveOrder();

  bool IsCached(const ObjectName& name) override;
  Status Warm(const ObjectName& name, uint32_t digest) override;
  bool Evict(const ObjectName& name) override;

  // Like IsCached, but does no I/O, and includes the objects that are waiting for their fill.
  bool Contains(const ObjectName& name);
  // Like Read and ReadChecksums, but they return kNotFound instead of reading from the store.
  Status ReadCached(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n);
  Result<ChecksumTable> ReadCachedChecksums(const ObjectName& name, uint32_t digest);
  // Records a miss of `n` bytes, and returns true if the whole object should be fetched. Does no I/O.
  bool RecordMiss(const ObjectName& name, uint64_t n);
  // Returns false while the disks fail or are full.
  bool CanFill();

  // Recreates cache directories that another process has emptied, deleted or replaced, and verifies that a
  // sample of the objects still exists. If one is missing, verifies all objects of that disk.
  void CheckDisks();
  // Makes a call to each disk, so that stats() reports a hang that has only just begun.
  void ProbeDisks() {
    for (CacheShard& shard : shards_) shard.disk->Probe();
  }
  // Waits until all queued writes to the read cache ("fills") have finished or been skipped.
  void AwaitFills() { fills_->AwaitAll(); }

  DiskCacheStats stats() const;
  // Returns how many pending uploads this process has lost. Takes no lock.
  uint64_t lost() const { return lost_count_.load(std::memory_order_acquire); }

 private:
  static constexpr size_t kWholeFrom = 1 << 20;
  static constexpr size_t kMaxPendingObjects = 250'000;  // With more, Put writes to the store.
  static constexpr size_t kMaxAttempts = 4;
  static constexpr Duration kDeleteUploadWait =
      std::chrono::seconds(1);  // How long a deletion waits for an upload.
  static constexpr Duration kFillBackoff = std::chrono::seconds(10);
  static constexpr uint64_t kFillsPerSave = 50'000;    // The LRU order is saved after this many fills.
  static constexpr uint32_t kFailuresUntilOutage = 3;  // Consecutive upload failures.
  static constexpr uint8_t kMaxReadFailures = 10;      // Then a pending upload is quarantined.

  using Entry = CacheIndex::Entry;
  using State = CacheIndex::State;
  struct CacheShard {
    std::unique_ptr<CacheDisk> disk;     // Set by Open. mu_ guards the other fields.
    uint64_t dropped = 0, restored = 0;  // Counted by Verify, and not logged yet.
  };
  struct SharedRead {  // A read of [0, n) that other readers may wait for.
    uint32_t digest = 0;
    uint64_t n = 0;
    bool done = false;
    bool whole = false;      // The result is the whole object. Until `done`, this is only expected.
    bool cancelled = false;  // The waiters must read the object themselves.
    Result<std::shared_ptr<Buffer>> result;
  };
  enum class Local { kDone, kMiss };

  DiskCacheStore(std::unique_ptr<ObjectStore> inner, DiskCacheOptions options)
      : ForwardingStore(std::move(inner)), options_(std::move(options)), index_(options_.dirs.size()) {}
  void Adopt(uint16_t disk, const CacheDisk::ScanResult& found);

  bool AwaitIdle(const ObjectName& name, SteadyTime until) CURVEFS_REQUIRES(mu_);
  int ShardFor(const ObjectName& name) const;

  bool ReserveSpace(uint16_t disk, uint64_t bytes);
  void ReleaseSpace(uint16_t disk, uint64_t bytes, const Status& error);
  Local ReadLocal(const ObjectName& name, const std::function<Status(ObjectStore&)>& read, Status* result);
  Local ReadLocalWhole(const ObjectName& name, uint32_t digest, std::shared_ptr<Buffer>* bytes,
                       Status* result);
  std::shared_ptr<Buffer> FindWhole(const ObjectName& name, uint32_t digest);
  Result<std::shared_ptr<Buffer>> Fetch(const ObjectName& name, uint32_t digest, uint64_t n, bool whole);
  Result<uint32_t> PutPending(const ObjectName& name, const BufferList& data, uint16_t shard);
  ObjectStore* WriteDirectoryOf(const ObjectName& name);
  bool BeginWriteback();
  Status DropLocal(const ObjectName& name, SteadyTime until, bool* may_be_in_store);
  bool IsStoreUnreachable();
  Status DeleteIdle(std::span<const ObjectName> names, SteadyTime until, std::vector<ObjectName>* busy);
  bool EvictClean(const ObjectName& name, bool only_parts);
  Status FillNow(ObjectName name, const BufferList& data);
  void UploadPending();
  enum class Fault : uint8_t { kNone, kUnreadable, kDamaged };
  Status Upload(const ObjectName& name, CacheDisk& disk, uint32_t digest, Fault* fault);
  void EndUpload(const ObjectName& name, Status status, Fault fault) CURVEFS_REQUIRES(mu_);
  void RetryLater(const ObjectName& name, Entry* entry) CURVEFS_REQUIRES(mu_);
  bool AllStored() CURVEFS_REQUIRES(mu_);

  // Defined in disk_cache_check.cc.
  void VerifyAll(uint16_t disk);
  enum class Presence : uint8_t {
    kPresent,
    kAbsent,      // Not in the cache.
    kNotDurable,  // A pending upload that is readable only through an open descriptor.
    kLost,        // A pending upload that is gone.
  };
  // Checks that the object's file exists. If not, forgets a clean object and restores a pending one.
  Presence Verify(const ObjectName& name);

  const DiskCacheOptions options_;
  std::vector<CacheShard> shards_;
  Mutex mark_mu_;  // Held during before_writeback and EndWriteback. Acquired before mu_.
  bool marked_ CURVEFS_GUARDED_BY(mark_mu_) = false;   // before_writeback has succeeded.
  uint32_t putting_ CURVEFS_GUARDED_BY(mark_mu_) = 0;  // Puts in progress that may add a pending upload.
  bool mark_failure_logged_ CURVEFS_GUARDED_BY(mark_mu_) = false;

  mutable Mutex mu_;
  CondVar changed_;  // Signals changes of entries, shared reads and fills.
  CacheIndex index_ CURVEFS_GUARDED_BY(mu_);
  std::deque<ObjectName> uploads_
      CURVEFS_GUARDED_BY(mu_);  // May include objects that have been deleted since.
  // Uploads that failed because of their disk, by retry time. They do not delay the others.
  std::multimap<SteadyTime, ObjectName> delayed_uploads_ CURVEFS_GUARDED_BY(mu_);
  // Pending uploads that were lost. The value is true once Sync has reported the loss.
  std::map<ObjectName, bool> lost_ CURVEFS_GUARDED_BY(mu_);
  std::atomic<uint64_t> lost_count_{0};
  uint64_t pending_ CURVEFS_GUARDED_BY(mu_) = 0, pending_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t round_ CURVEFS_GUARDED_BY(mu_) = 1;  // Uploads left by an earlier process are in round 0.
  uint32_t consecutive_failures_ CURVEFS_GUARDED_BY(mu_) = 0;
  bool store_is_full_ CURVEFS_GUARDED_BY(mu_) = false;  // The last upload failed for lack of space.
  // The last upload failed with kNotOwner. Put then bypasses write-back, and Drain does not wait.
  bool ownership_lost_ CURVEFS_GUARDED_BY(mu_) = false;
  SteadyTime fill_backoff_until_
      CURVEFS_GUARDED_BY(mu_){};  // After a failed fill, misses fetch only the requested range.
  SteadyTime retry_at_ CURVEFS_GUARDED_BY(mu_){};  // No upload starts before this time.
  std::unordered_map<ObjectName, std::shared_ptr<SharedRead>, ObjectNameHash> shared_reads_
      CURVEFS_GUARDED_BY(mu_);
  PackBudget pack_budget_ CURVEFS_GUARDED_BY(mu_){options_.size_bytes, options_.size_bytes};
  std::set<ObjectName> filling_ CURVEFS_GUARDED_BY(mu_);  // Being written to a disk.
  RecentObjects recent_misses_ CURVEFS_GUARDED_BY(mu_);
  DiskCacheStats stats_ CURVEFS_GUARDED_BY(mu_);
  uint64_t uses_at_check_ CURVEFS_GUARDED_BY(mu_) = 0, checks_since_use_
                                                       CURVEFS_GUARDED_BY(mu_) = 0;  // For CheckDisks.
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  DeferredTask uploader_{[this] { UploadPending(); }, options_.upload_threads};
  DeferredTask checker_{options_.check_interval, [this] {
                          CheckDisks();
                          checker_.Schedule();
                        }};
  std::optional<FillQueue> fills_;  // Set by Open. Its writes use the other members.
};

}  // namespace curvefs::store
