// StandaloneStore stores the metadata of a standalone file system: a KVStore and a write-ahead Journal in one
// directory. replica/replicated_copyset.h is the cluster counterpart.
//
// A mutation is evaluated on a strand, appended to the journal, applied and acknowledged. It becomes durable
// at the next commit interval or Sync. The objects that a batch references are synced before the batch is,
// and the objects that it frees are deleted only after it is durable.
//
// Background threads sync the journal, write checkpoints that bound its size, delete freed objects and purge
// orphans. All methods are thread-safe.
//
// The directory contains LOCK, journal/ and store/.
#pragma once

#include <atomic>
#include <deque>
#include <functional>
#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "common/base/disk.h"
#include "common/base/loop.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "meta/copyset/engine.h"
#include "meta/copyset/orphan_purger.h"
#include "meta/copyset/usage.h"
#include "meta/copyset/usage_tracker.h"
#include "meta/kv/journal.h"
#include "meta/kv/store.h"
#include "meta/model/snapshots.h"
#include "meta/model/txn.h"
#include "store/object_store.h"

namespace curvefs::metaserver {

// Object ids are reserved in ranges, so a crash can leave unreferenced objects up to this far below the id
// counter. Recovery starts its sweep there.
inline constexpr uint64_t kObjectIdWindow = 8'192;

struct StandaloneStoreOptions {
  MetaEngine engine = MetaEngine::kMemory;
  kv::RocksOptions rocks;
  kv::JournalOptions journal;
  Duration commit_interval = std::chrono::seconds(1);
  // A checkpoint is written when the journal is larger than both this and the state.
  uint64_t checkpoint_journal_bytes = 256 << 20;
  uint32_t root_uid = 0, root_gid = 0;  // The owner of the root directory of a new file system.
  bool read_only = false;               // Never write to the directory.
  // Returns whether the data store is reachable yet. The sweep for objects that a crash left unreferenced
  // waits until it is. Null means always.
  std::function<bool()> store_reachable;
  // Returns true if unreferenced objects may belong to another file system, in which case the sweep deletes
  // none. Called only when the data store is reachable. Null means false.
  std::function<bool()> keep_unknown;
  // The previous process was killed, so the data store may still complete its uploads.
  bool late_puts = false;
  // Recovery does not purge these orphans. The caller has them open, and calls ReleaseOrphan later.
  std::set<InodeId> open_inodes;
  // If false, no threads are started, and the caller uses Sync, CheckpointNow and DrainDeletions instead.
  bool background = true;
};

struct StandaloneStoreStats {
  kv::JournalStats journal;
  kv::StoreStats store;
  uint64_t changes = 0, reads = 0, checkpoints = 0, checkpoint_failures = 0;
  uint64_t freed_objects_waiting = 0, freed_objects_deleted = 0, orphans_waiting = 0;
};

class StandaloneStore {
 public:
  // Loads the state and replays the journal. If `dir` holds no file system, creates one from `format`, or
  // fails with kNotFound if that is null. Fails with kBusy if another process has the directory open. `disk`,
  // `objects` and `clock` must outlive the copyset.
  static Result<std::unique_ptr<StandaloneStore>> Open(Disk& disk, std::string dir,
                                                       store::ObjectStore& objects,
                                                       const meta::SuperBlock* format,
                                                       StandaloneStoreOptions options, const Clock& clock);
  // Stops background work. Mutations that are not durable are lost as in a crash, so call Shutdown first.
  ~StandaloneStore();

  const meta::SuperBlock& super() const { return super_; }
  const meta::FsContext& fs() const { return fs_; }
  // There are several only if the file system was restored from a cluster.
  const std::vector<PartitionId>& partitions() const { return partitions_; }
  const kv::JournalRecovery& recovery() const { return recovery_; }

  // Evaluates f(meta::Txn&), which returns a Status or a Result<T>, and commits the transaction if `f`
  // succeeds. Mutations run one at a time.
  template <typename F>
  auto Mutate(F&& f) -> decltype(f(std::declval<meta::Txn&>())) {
    return strand_.Run([&]() CURVEFS_REQUIRES(strand_) -> decltype(f(std::declval<meta::Txn&>())) {
      meta::Txn txn(*store_, fs_, clock_.Wall());
      auto result = f(txn);
      if (result && !txn.empty()) RETURN_IF_ERROR(Commit(txn));
      return result;
    });
  }
  // Evaluates f(const meta::Reader&) against the committed state. No mutation runs concurrently.
  template <typename F>
  auto Read(F&& f) const -> decltype(f(std::declval<const meta::Reader&>())) {
    return strand_.Read([&] { return f(meta::Reader(*store_, fs_)); });
  }
  // Use it only within Read or Mutate.
  const meta::VersionIndex& version_index() const CURVEFS_NO_THREAD_SAFETY_ANALYSIS {
    return versions_.index();
  }

  // Makes all mutations so far durable.
  Status Sync();
  // Purges an orphan that is no longer open: immediately if it is small, otherwise in the background.
  void ReleaseOrphan(InodeId inode);

  // Starts tracking directory usage, unless it is tracked already. Blocks while it reads every inode, but
  // lets other operations run in between.
  Status TrackUsage();
  // Returns true if the caller should report dirty data with AnnounceLength. Takes no lock.
  bool tracks_usage() const { return tracks_usage_.load(std::memory_order_acquire); }
  Result<Usage> UsageBelow(InodeId dir) const;  // Fails with kUnavailable before TrackUsage.
  std::vector<QuotaUsage> QuotasAbove(InodeId inode) const;
  // See UsageTree::Announce. Does nothing unless usage is tracked. Fails with kNotFound if the file does not
  // exist. An orphan counts against its quotas from this call until ReleaseOrphan.
  Status AnnounceLength(InodeId file, uint64_t end, bool exactly);
  int64_t HeadroomBytes(InodeId file);  // See UsageTree::HeadroomBytes.
  // Sets the quota of a directory; see WriteQuota.
  Status SetQuota(InodeId dir, const meta::Quota& quota);
  std::vector<QuotaUsage> ListQuotas() const;
  std::vector<QuotaUsage> ListOwners() const;  // Empty before TrackUsage.
  // Recounts usage while mutations continue, and returns the directories whose counters were wrong. With
  // `repair`, also corrects them.
  Result<std::vector<InodeId>> CheckUsage(bool repair);
  // Returns up to `max` packs of which less than half is still referenced. A pack is returned again only
  // after it loses more references, or after a later rescan.
  std::vector<meta::SharedObject> NextUnderusedPacks(uint32_t max);

  // Writes a checkpoint and trims the journal.
  Status CheckpointNow();
  // Purges all released orphans and deletes all freed objects. Used at shutdown and in tests.
  Status DrainDeletions();
  // Syncs, drains deletions, and writes a checkpoint if the journal is large. Objects that cannot be deleted
  // are left to the next mount; that is not an error.
  Status Shutdown();

  StandaloneStoreStats stats() const;
  // Returns true once the sweep for objects that a crash left unreferenced is complete.
  bool swept() const { return sweep_below_ == 0; }
  kv::KVStore& store() { return *store_; }

 private:
  static constexpr size_t kMaxUnderusedPacks = 10'000;

  StandaloneStore(Disk& disk, std::string dir, store::ObjectStore& objects, StandaloneStoreOptions options,
                  const Clock& clock);
  Status Recover(const meta::SuperBlock* format);
  Status Format(const meta::SuperBlock& super);
  // copyset_sweep.cc
  Status SweepOrDefer();
  Status Sweep(uint64_t from, uint64_t below, uint64_t unused_from);
  Status SweepDeferred();
  Result<std::vector<store::ObjectName>> FindUnreferenced(const std::vector<store::ObjectName>& names,
                                                          ObjectId from) const;
  Result<std::set<ObjectId>> FindReferencedIds(const meta::Reader& reader, ObjectId from) const;
  Status Commit(meta::Txn& txn) CURVEFS_REQUIRES(strand_);
  Status StartCounting(bool recount) CURVEFS_REQUIRES(usage_mu_);
  Status FinishCounting() CURVEFS_REQUIRES(usage_mu_);
  void ScanForUnderusedPacks();
  Status SyncObjects(Seq upto);
  void CommitTick();
  void CheckpointIfDue();
  void RunMaintenance();
  Status DeleteFreed();
  Status PurgeOrphans();

  Disk& disk_;
  const std::string dir_;
  store::ObjectStore& objects_;
  const StandaloneStoreOptions options_;
  const Clock& clock_;
  meta::SuperBlock super_;  // Constant after Open, except for the capacity, which strand_ guards.
  meta::FsContext fs_;      // Constant after Open, except for track_usage, which strand_ guards.
  kv::JournalRecovery recovery_;
  std::vector<PartitionId> partitions_;  // Constant after Open.
  std::unique_ptr<File> lock_;
  std::unique_ptr<kv::KVStore> store_;
  std::unique_ptr<kv::Journal> journal_;
  // Null until the journal is replayed. The store's threads may run before that.
  std::atomic<kv::Journal*> recovered_journal_{nullptr};

  Strand strand_;  // Serializes writes to store_ and appends to journal_.
  meta::VersionKeeper versions_ CURVEFS_GUARDED_BY(strand_);
  std::atomic<uint64_t> changes_{0};
  std::atomic<bool> commit_failing_{false};
  std::atomic<bool> failed_{false};  // The store has diverged from the journal, so all mutations fail.

  // An object and the journal batch that references or frees it.
  struct Pending {
    Seq seq;
    store::ObjectName name;
  };
  mutable Mutex mu_ CURVEFS_ACQUIRED_AFTER(strand_);      // A leaf lock, never held during I/O.
  std::deque<Pending> unsynced_ CURVEFS_GUARDED_BY(mu_);  // Referenced by batches that are not durable yet.
  std::deque<Pending> freed_ CURVEFS_GUARDED_BY(mu_);     // To be deleted once their batch is durable.
  OrphanPurger purger_ CURVEFS_GUARDED_BY(mu_);
  // At most kMaxUnderusedPacks. A later scan finds the ones that did not fit.
  std::set<ObjectId> underused_packs_ CURVEFS_GUARDED_BY(mu_);
  uint64_t deleted_ CURVEFS_GUARDED_BY(mu_) = 0, checkpoints_ CURVEFS_GUARDED_BY(mu_) = 0,
                    checkpoint_failures_ CURVEFS_GUARDED_BY(mu_) = 0;

  // Each of these serializes one long job, and is held during its I/O.
  Mutex deleting_mu_ CURVEFS_ACQUIRED_BEFORE(strand_);
  Mutex checkpoint_mu_ CURVEFS_ACQUIRED_BEFORE(strand_);
  Mutex usage_mu_ CURVEFS_ACQUIRED_BEFORE(strand_);

  UsageTracker usage_ CURVEFS_GUARDED_BY(strand_);
  std::atomic<bool> tracks_usage_{false};

  Mutex pack_scan_mu_ CURVEFS_ACQUIRED_BEFORE(strand_);
  // The next key of the scan for underused packs. Empty between scans.
  std::string pack_scan_cursor_ CURVEFS_GUARDED_BY(pack_scan_mu_);
  size_t pack_scan_partition_ CURVEFS_GUARDED_BY(pack_scan_mu_) = 0;  // An index into partitions_.
  uint32_t pack_scan_idle_calls_ CURVEFS_GUARDED_BY(pack_scan_mu_) = 0;
  std::atomic<uint64_t> sweep_below_{0};  // A deferred sweep covers the object ids below this. 0: none.
  SteadyTime sweep_after_{};              // Constant after Open.
  std::atomic<bool> deletion_failing_{false};

  // Used only on maintenance_loop_. The flags keep a persistent failure from being logged repeatedly.
  bool maintenance_failing_ = false;
  bool checkpoint_failing_ = false;
  SteadyTime next_checkpoint_;  // The earliest time to retry a failed checkpoint.

  std::unique_ptr<TaskQueue> commit_loop_, maintenance_loop_;
};

}  // namespace curvefs::metaserver
