#include "meta/copyset/standalone_store.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "common/base/bytes.h"
#include "common/base/cancellation.h"
#include "common/base/log.h"
#include "meta/copyset/space.h"
#include "meta/model/ops/create.h"
#include "meta/model/ops/loans.h"
#include "meta/model/volume_space.h"

namespace curvefs::metaserver {
namespace {

constexpr FsId kFs{1};                        // A standalone copyset holds one file system.
constexpr uint32_t kInlinePurgeRecords = 64;  // The extent records that ReleaseOrphan deletes itself.
constexpr size_t kDeleteSlice = 1'000;        // The objects in one DeleteMany call.
// After a failed deletion, DeleteFreed tries further objects only until it has run this long.
constexpr Duration kDeleteRetryTime = std::chrono::seconds(1);
constexpr uint64_t kCheckpointAtShutdownBytes = 16 << 20;

}  // namespace

StandaloneStore::StandaloneStore(Disk& disk, std::string dir, store::ObjectStore& objects,
                                 StandaloneStoreOptions options, const Clock& clock)
    : disk_(disk), dir_(std::move(dir)), objects_(objects), options_(options), clock_(clock) {}

Result<std::unique_ptr<StandaloneStore>> StandaloneStore::Open(Disk& disk, std::string dir,
                                                               store::ObjectStore& objects,
                                                               const meta::SuperBlock* format,
                                                               StandaloneStoreOptions options,
                                                               const Clock& clock) {
  std::unique_ptr<StandaloneStore> c(new StandaloneStore(disk, std::move(dir), objects, options, clock));
  RETURN_IF_ERROR(c->Recover(format));
  // Quotas must be enforced and reported from the first operation on. Damaged metadata must stay readable.
  const Result<bool> has_quotas = UsageTracker::HasQuotas(*c->store_, c->super_);
  const Status tracked = !has_quotas ? has_quotas.error() : *has_quotas ? c->TrackUsage() : Status();
  if (!options.read_only) RETURN_IF_ERROR(tracked);
  if (options.background && !options.read_only) {
    c->commit_loop_ = std::make_unique<TaskQueue>();
    c->maintenance_loop_ = std::make_unique<TaskQueue>();
    c->commit_loop_->After(options.commit_interval, [p = c.get()] { p->CommitTick(); });
    c->maintenance_loop_->After(options.commit_interval, [p = c.get()] { p->RunMaintenance(); });
  }
  return c;
}

StandaloneStore::~StandaloneStore() {
  if (commit_loop_) commit_loop_->Stop();
  if (maintenance_loop_) maintenance_loop_->Stop();
  store_.reset();  // Its barrier uses the journal.
}

Status StandaloneStore::Recover(const meta::SuperBlock* format) {
  if (!options_.read_only) {
    RETURN_IF_ERROR(disk_.MakeDir(dir_));
    RETURN_IF_ERROR(disk_.MakeDir(dir_ + "/journal"));
    RETURN_IF_ERROR(disk_.MakeDir(dir_ + "/store"));
    RETURN_IF_ERROR(disk_.SyncDir(dir_));
    RETURN_IF_ERROR(disk_.SyncDir(ParentDirectory(dir_)));
  }
  auto lock = options_.read_only ? disk_.LockShared(dir_ + "/LOCK") : disk_.Lock(dir_ + "/LOCK");
  if (lock) {
    lock_ = *std::move(lock);
  } else if (!options_.read_only || lock.error().code() == Code::kBusy) {
    return lock.error();  // A copy that lacks the file has no writer, so it can be read without a lock.
  }
  kv::RocksOptions rocks = options_.rocks;
  rocks.read_only = options_.read_only;
  store_ = options_.engine == MetaEngine::kRocksdb ? kv::MakeRocksStore(dir_ + "/store", rocks)
                                                   : kv::MakeMemoryStore(disk_, dir_ + "/store");
  // RocksDB flushes at times of its own choosing. The journal, and with it the referenced objects, must be
  // durable first.
  store_->SetBarrier([this](Seq upto) {
    kv::Journal* journal = recovered_journal_;
    return journal != nullptr ? journal->Sync(upto) : Status();
  });
  RETURN_IF_ERROR(store_->Load());
  kv::JournalOptions journal_options = options_.journal;
  journal_options.read_only = options_.read_only;
  meta::VersionKeeper versions;
  ASSIGN_OR_RETURN(journal_, kv::Journal::Open(
                                 disk_, dir_ + "/journal", store_->applied(),
                                 [&](Seq seq, std::string_view batch) {
                                   return meta::ApplyWithVersions(*store_, versions, batch, seq);
                                 },
                                 journal_options, &recovery_));
  journal_->SetBarrier([this](Seq upto) { return SyncObjects(upto); });
  recovered_journal_ = journal_.get();

  std::string value;
  Status found = store_->Get(meta::SuperBlockKey(kFs), &value);
  if (found.code() == Code::kNotFound) {
    if (format == nullptr)
      return {Code::kNotFound, fmt::format("{} holds no file system; check the path", dir_)};
    RETURN_IF_ERROR(Format(*format));
  } else {
    RETURN_IF_ERROR(found);
    ASSIGN_OR_RETURN(super_, meta::DecodeSuperBlock(value));
  }
  fs_ = {.fs = super_.fs, .hash_seed = super_.hash_seed, .chunk_size = super_.chunk_size};
  RETURN_IF_ERROR(ForEachPartition(*store_, [&](FsId fs, PartitionId partition) {
    if (fs == kFs) partitions_.push_back(partition);
    return true;
  }));
  if (options_.read_only) return Status();

  // Resume the deletions and purges that the previous mount did not finish.
  std::vector<store::ObjectName> freed;
  OrphanPurger purger(
      {.may_purge = [this](InodeRef orphan) { return !options_.open_inodes.contains(orphan.inode); }});
  for (const PartitionId partition : partitions_) {
    RETURN_IF_ERROR(FindFreed(*store_, fs_.fs, partition, &freed));
    RETURN_IF_ERROR(purger.EnqueueAll(*store_, fs_.fs, partition));
  }
  for (store::ObjectName& name : freed) name.fs = super_.object_fs();
  {
    MutexLock pending(mu_);
    for (const auto& name : freed) freed_.push_back({0, name});
    purger_ = std::move(purger);
    purger_.SetPolicy({});
  }
  {
    MutexLock search(pack_scan_mu_);
    pack_scan_cursor_ = meta::KindPrefix(fs_.fs, PartitionId(0), meta::KeyKind::kRefs);
  }
  return SweepOrDefer();
}

Status StandaloneStore::Format(const meta::SuperBlock& super) {
  super_ = super;
  super_.fs = kFs;
  super_.root = kRootInode;
  fs_ = {.fs = super_.fs, .hash_seed = super_.hash_seed, .chunk_size = super_.chunk_size};
  RETURN_IF_ERROR(Mutate([&](meta::Txn& txn) {
    txn.Set(meta::SuperBlockKey(kFs), meta::EncodeSuperBlock(super_));
    meta::MakeRoot(txn, 0755, options_.root_uid, options_.root_gid);
    return Status();
  }));
  return Sync();
}

Status StandaloneStore::Commit(meta::Txn& txn) {
  if (options_.read_only) return {Code::kReadOnly, "the file system is mounted read-only"};
  if (failed_) {
    return {Code::kIo,
            fmt::format("the metadata store in {} has failed; check the log, unmount, and run `curvefs fsck`",
                        dir_)};
  }
  RETURN_IF_ERROR(store_->Writable());
  RETURN_IF_ERROR(meta::ConsumeReservations(txn));
  ASSIGN_OR_RETURN(const std::vector<meta::UsageChange> usage_changes, usage_.Check(txn));
  ASSIGN_OR_RETURN(const kv::WriteBatch batch, txn.ToBatch());
  ASSIGN_OR_RETURN(const auto versions, versions_.Prepare(*store_, batch.encoded()));
  const bool has_objects =
      !txn.new_objects().empty() || !txn.freed_objects().empty() || !versions.released.empty();
  // Register the objects first, because a concurrent Sync may write the batch as soon as it is appended.
  const Seq next = journal_->last() + 1;
  if (has_objects) {
    MutexLock lock(mu_);
    for (const auto& o : txn.new_objects()) unsynced_.push_back({next, NameOf(super_.object_fs(), o)});
    for (const auto* objects : {&txn.freed_objects(), &versions.released}) {
      for (const auto& o : *objects) {
        if (!versions.retained.contains(o.object_id)) freed_.push_back({next, NameOf(super_.object_fs(), o)});
      }
    }
  }
  auto seq = journal_->Append(batch.encoded());
  if (!seq) {
    if (has_objects) {
      MutexLock lock(mu_);
      std::erase_if(unsynced_, [next](const Pending& p) { return p.seq == next; });
      std::erase_if(freed_, [next](const Pending& p) { return p.seq == next; });
    }
    return seq.error();
  }
  CURVEFS_CHECK(*seq == next);
  const std::string with_versions =
      versions.records.empty() ? "" : std::string(batch.encoded()).append(versions.records.encoded());
  if (Status s = store_->Apply(with_versions.empty() ? batch.encoded() : with_versions, *seq); !s.ok()) {
    failed_ = true;
    LogError("failed to apply a journaled mutation to the metadata store; unmount and run `curvefs fsck`",
             {{"path", dir_}, {"error", s}});
    // kIo tells the caller that the mutation may take effect, so it must not delete the new objects.
    return {Code::kIo, s.message()};
  }
  usage_.Apply(usage_changes);
  changes_.fetch_add(1, std::memory_order_relaxed);
  if (!txn.underused_packs().empty()) {
    MutexLock lock(mu_);
    for (ObjectId object_id : txn.underused_packs()) {
      if (underused_packs_.size() < kMaxUnderusedPacks) underused_packs_.insert(object_id);
    }
  }
  return Status();
}

Status StandaloneStore::SyncObjects(Seq upto) {
  std::vector<store::ObjectName> names;
  std::vector<Pending> taken;
  {
    MutexLock lock(mu_);
    while (!unsynced_.empty() && unsynced_.front().seq <= upto) {
      taken.push_back(unsynced_.front());
      unsynced_.pop_front();
    }
  }
  if (taken.empty()) return Status();
  names.reserve(taken.size());
  for (const auto& p : taken) names.push_back(p.name);
  const CancellationScope uninterruptible(nullptr);  // Other threads share the result of this group commit.
  Status s = objects_.Sync(names);
  if (!s.ok()) {
    MutexLock lock(mu_);
    unsynced_.insert(unsynced_.begin(), taken.begin(), taken.end());
  }
  return s;
}

Status StandaloneStore::Sync() {
  if (options_.read_only) return Status();
  return journal_->Sync(journal_->last());
}

void StandaloneStore::CommitTick() {
  if (Status s = Sync(); !s.ok()) {
    if (!commit_failing_.exchange(true)) {
      LogError(
          "failed to sync the metadata journal; recent mutations are only in memory until a retry succeeds",
          {{"path", dir_}, {"error", s}});
    }
  } else if (commit_failing_.exchange(false)) {
    LogInfo("syncing the metadata journal works again", {{"path", dir_}});
  }
  commit_loop_->After(options_.commit_interval, [this] { CommitTick(); });
}

void StandaloneStore::CheckpointIfDue() {
  const uint64_t journal_bytes = journal_->stats().disk_bytes;
  const bool due = !store_->Writable().ok() || (journal_bytes >= options_.checkpoint_journal_bytes &&
                                                journal_bytes >= store_->stats().key_value_bytes);
  const SteadyTime began = Clock::System().Steady();
  if (!due || began < next_checkpoint_) return;
  const Status s = CheckpointNow();
  // Back off, because each attempt temporarily fills a disk that is nearly full.
  if (!s.ok()) next_checkpoint_ = began + 5 * (Clock::System().Steady() - began);
  if (!s.ok() && !std::exchange(checkpoint_failing_, true)) {
    LogError("failed to write a metadata checkpoint; retrying", {{"path", dir_}, {"error", s}});
  } else if (s.ok() && std::exchange(checkpoint_failing_, false)) {
    LogInfo("writing metadata checkpoints works again", {{"path", dir_}});
  }
}

void StandaloneStore::RunMaintenance() {
  CheckpointIfDue();
  // Work that fails stays queued, in memory and on disk.
  Status purged = PurgeOrphans(), deleted = DeleteFreed(), swept = SweepDeferred();
  const Status& failed = !purged.ok() ? purged : !deleted.ok() ? deleted : swept;
  if (!failed.ok()) {
    if (!commit_failing_ && !std::exchange(maintenance_failing_, true)) {
      LogWarning("failed to free the space of deleted files; retrying", {{"path", dir_}, {"error", failed}});
    }
  } else if (maintenance_failing_ && !deletion_failing_) {
    maintenance_failing_ = false;
    LogInfo("freeing the space of deleted files works again", {{"path", dir_}});
  }
  maintenance_loop_->After(options_.commit_interval, [this] { RunMaintenance(); });
}

// A batch that fails moves to the back of the queue, so that one undeletable object does not block the
// others.
Status StandaloneStore::DeleteFreed() {
  MutexLock deleting(deleting_mu_);
  const SteadyTime began = Clock::System().Steady();
  size_t left;
  {
    MutexLock lock(mu_);
    left = freed_.size();
  }
  Status first;
  bool tried = false;
  while (left > 0 && (first.ok() || Clock::System().Steady() - began < kDeleteRetryTime)) {
    std::vector<Pending> batch;
    {
      Seq durable = journal_->durable();
      MutexLock lock(mu_);
      while (batch.size() < std::min(kDeleteSlice, left) && !freed_.empty() &&
             freed_.front().seq <= durable) {
        batch.push_back(freed_.front());
        freed_.pop_front();
      }
    }
    if (batch.empty()) break;
    left -= batch.size();
    std::vector<store::ObjectName> names;
    names.reserve(batch.size());
    for (const auto& p : batch) {
      if (!meta::IsLoan(p.name.object_id)) names.push_back(p.name);
    }
    tried = true;
    Status s = objects_.DeleteMany(names);
    if (s.ok()) {
      s = Mutate([&](meta::Txn& txn) -> Status {
        std::vector<meta::ObjectRef> deleted;
        for (const auto& [seq, name] : batch) {
          deleted.push_back({.object_id = name.object_id, .inode = name.inode});
          if (meta::IsLoan(name.object_id))
            RETURN_IF_ERROR(meta::ReturnLoan(txn, PartitionId(name.block), name.object_id));
        }
        return meta::DropFreedObjects(txn, deleted);
      });
    }
    MutexLock lock(mu_);
    if (s.ok()) {
      deleted_ += batch.size();
      continue;
    }
    // Retry the whole batch, since deletion is idempotent. These entries are durable, so their order in the
    // queue does not matter.
    freed_.insert(freed_.end(), batch.begin(), batch.end());
    if (first.ok()) first = std::move(s);
  }
  // If nothing was tried, the failed objects may be queued behind entries that are not durable yet. Keep the
  // flag then.
  if (tried || left == 0) deletion_failing_ = !first.ok();
  return first;
}

Status StandaloneStore::PurgeOrphans() {
  for (;;) {
    std::vector<OrphanPurger::Step> steps;
    {
      MutexLock lock(mu_);
      steps = purger_.NextBatch();
    }
    if (steps.empty()) return Status();
    Status failure;
    for (const OrphanPurger::Step& step : steps) {
      const Result<bool> gone = Mutate([&](meta::Txn& txn) { return step.Run(txn); });
      {
        MutexLock lock(mu_);
        // Nothing rescans the orphans before the next mount, so report any failure as an unfinished purge,
        // which moves the orphan to the back of the queue.
        purger_.FinishStep(step, gone.value_or(false));
      }
      if (!gone) failure = gone.error();
      strand_.YieldToWaiters();
    }
    RETURN_IF_ERROR(failure);
  }
}

void StandaloneStore::ReleaseOrphan(InodeId inode) {
  if (options_.read_only) return;
  const OrphanPurger::Step step{.orphan = {fs_.fs, inode}, .max_records = kInlinePurgeRecords};
  const Result<bool> gone = Mutate([&](meta::Txn& txn) CURVEFS_REQUIRES(strand_) {
    if (usage_.started()) usage_.tree().ReleaseOrphan(inode);
    return step.Run(txn);
  });
  if (gone && *gone) return;
  {
    MutexLock lock(mu_);
    purger_.Enqueue(step.orphan);
  }
  if (maintenance_loop_ && gone) {
    maintenance_loop_->Post([this] {
      if (Status s = PurgeOrphans(); !s.ok())
        LogWarning("failed to purge a deleted file; retrying", {{"path", dir_}, {"error", s}});
    });
  }
}

Status StandaloneStore::CheckpointNow() {
  MutexLock lock(checkpoint_mu_);
  auto saved = store_->Save();
  if (!saved) {
    MutexLock stats(mu_);
    ++checkpoint_failures_;
    return saved.error();
  }
  {
    MutexLock stats(mu_);
    ++checkpoints_;
  }
  return journal_->TrimTo(*saved);
}

Status StandaloneStore::DrainDeletions() {
  RETURN_IF_ERROR(PurgeOrphans());
  RETURN_IF_ERROR(Sync());
  RETURN_IF_ERROR(SweepDeferred());
  // Also delete the objects that are freed in the meantime.
  for (;;) {
    RETURN_IF_ERROR(DeleteFreed());
    MutexLock lock(mu_);
    if (freed_.empty() || freed_.front().seq > journal_->durable()) return {};
  }
}

Status StandaloneStore::Shutdown() {
  if (commit_loop_) commit_loop_->Stop();
  if (maintenance_loop_) maintenance_loop_->Stop();
  if (options_.read_only) return Status();
  RETURN_IF_ERROR(Sync());
  // If deletions are already failing, another attempt would delay the unmount by the data store's timeout.
  Status drained = deletion_failing_ ? Status() : DrainDeletions();
  if (!drained.ok()) {
    LogWarning("some freed objects could not be deleted; the next mount will retry",
               {{"path", dir_}, {"error", drained}});
  } else if (deletion_failing_) {
    LogWarning("some freed objects could not be deleted; the next mount will retry", {{"path", dir_}});
  }
  RETURN_IF_ERROR(Sync());
  if (journal_->stats().disk_bytes >= kCheckpointAtShutdownBytes || options_.engine == MetaEngine::kRocksdb) {
    RETURN_IF_ERROR(CheckpointNow());
  }
  return {};
}

StandaloneStoreStats StandaloneStore::stats() const {
  StandaloneStoreStats s;
  s.journal = journal_->stats();
  s.store = store_->stats();
  s.changes = changes_.load(std::memory_order_relaxed);
  MutexLock lock(mu_);
  s.checkpoints = checkpoints_;
  s.checkpoint_failures = checkpoint_failures_;
  s.freed_objects_waiting = freed_.size();
  s.freed_objects_deleted = deleted_;
  s.orphans_waiting = purger_.queued();
  return s;
}

}  // namespace curvefs::metaserver
