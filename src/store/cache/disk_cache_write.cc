// The write path of DiskCacheStore: Put, Sync, deletions and uploads.
#include <algorithm>
#include <map>
#include <optional>
#include <utility>

#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "common/base/limits.h"
#include "common/base/log.h"
#include "common/base/wording.h"
#include "store/cache/disk_cache_store.h"
#include "store/object_format.h"

namespace curvefs::store {

// Returns true if the object may become pending, which requires that before_writeback has succeeded. The
// caller must then decrement putting_ after its attempt.
bool DiskCacheStore::BeginWriteback() {
  if (!options_.writeback || options_.read_only) return false;
  MutexLock lock(mark_mu_);
  if (!marked_) {
    Status s = options_.before_writeback ? options_.before_writeback() : Status();
    marked_ = s.ok();
    if (!marked_ && !mark_failure_logged_)
      LogWarning("failed to enable write-back; writing directly to the data store", {{"error", s}});
    mark_failure_logged_ = !marked_;
  }
  putting_ += marked_;
  return marked_;
}

Status DiskCacheStore::EndWriteback(const std::function<Status()>& forget) {
  MutexLock lock(mark_mu_);
  if (putting_ > 0 || stats().waiting_objects > 0) return Code::kBusy;
  for (CacheShard& shard : shards_) RETURN_IF_ERROR(shard.disk->SyncAllRemoved());
  marked_ = false;  // Even if `forget` fails, because calling before_writeback again is harmless.
  return forget();
}

Result<bool> DiskCacheStore::AdvanceUploadRound() {
  uint64_t next;
  {
    MutexLock lock(mu_);
    if (pending_ > 0 && std::ranges::any_of(index_.entries(), [&](const auto& e) CURVEFS_REQUIRES(mu_) {
          return e.second.state != State::kClean && e.second.round < round_;
        }))
      return false;
    next = round_ + 1;
  }
  for (CacheShard& shard : shards_) RETURN_IF_ERROR(shard.disk->SyncAllRemoved());
  MutexLock lock(mu_);
  round_ = next;
  return true;
}

Result<uint32_t> DiskCacheStore::Put(const ObjectName& name, const BufferList& data) {
  if (options_.read_only) return Fail(Code::kReadOnly, "the disk cache is open read-only");
  const uint64_t size = TotalSize(data);
  if (size > kMaxObjectData) return Fail(ObjectTooLarge(name));
  bool write_through;
  {
    MutexLock lock(mu_);
    const Entry* known = index_.Find(name);
    if (known != nullptr && known->state != State::kClean) {
      if (known->digest != MakeTrailer(data).digest) return Fail(NameConflict(name));
      if (known->in_write && known->state != State::kRemoving && !lost_.contains(name)) return known->digest;
    }
    // Only the store can tell whether a cached name is still taken, or whether it accepts writes again.
    // A compacted object replaces data that is already safe, which must not come to depend on a cache disk.
    write_through = known != nullptr || ownership_lost_ ||
                    (name.compaction > 0 && !InjectedBug("compaction_into_writeback"));
  }
  // The cached copy stays if the store refuses, so that the name remains known.
  std::optional<uint32_t> stored;
  if (write_through) {
    ASSIGN_OR_RETURN(stored, inner_->Put(name, data));
    MutexLock lock(mu_);
    ownership_lost_ = false;
  }
  // A crash must not bring back an outdated copy.
  bool in_store;
  RETURN_IF_ERROR(DropLocal(name, SteadyTime::max(), &in_store));
  for (CacheShard& shard : shards_) RETURN_IF_ERROR(shard.disk->SyncRemoved(std::span(&name, 1)));

  if (!stored && BeginWriteback()) {
    const int disk = ShardFor(name);
    Result<uint32_t> digest = Fail(Code::kUnavailable);
    if (disk >= 0) digest = PutPending(name, data, static_cast<uint16_t>(disk));
    {
      MutexLock lock(mark_mu_);
      --putting_;
    }
    if (digest) return digest;
    MutexLock lock(mu_);
    stats_.put_through += disk >= 0;
  }
  if (!stored) {
    ASSIGN_OR_RETURN(stored, inner_->Put(name, data));
  }
  fills_->Add(name, *stored, data, /*may_wait=*/false);  // A slow cache disk must not delay a writer.
  return *stored;
}

// Writes the object to write/ and queues its upload. After a failure the object is on no disk.
Result<uint32_t> DiskCacheStore::PutPending(const ObjectName& name, const BufferList& data, uint16_t shard) {
  const uint64_t size = TotalSize(data);
  const uint64_t bytes = size + TrailerBytes(size);
  CacheDisk& disk = *shards_[shard].disk;
  {
    MutexLock lock(mu_);
    if (pending_ >= kMaxPendingObjects) return Fail(Code::kNoSpace);
  }
  if (!ReserveSpace(shard, bytes)) return Fail(Code::kNoSpace);
  auto digest = disk.write().Put(name, data);
  if (!digest) {
    disk.RecordResult(digest.error());
    disk.RecordResult(disk.RemoveWritten(name));  // A failed write may have left a complete file.
    ReleaseSpace(shard, bytes, digest.error());
    return digest;
  }
  Status linked = disk.LinkForReading(name);
  if (linked.code() == Code::kExists) {  // Left by an earlier process.
    (void)disk.read().Delete(
        name);  // Best effort: without the link the object is not cached after its upload.
    linked = disk.LinkForReading(name);
  }
  disk.RecordResult(linked);
  MutexLock lock(mu_);
  Entry& e = index_.Insert(name, shard, bytes);
  e.state = State::kPending;
  e.in_write = true;
  e.in_read = linked.ok();
  e.digest = *digest;
  e.round = round_;
  ++pending_;
  pending_bytes_ += bytes;
  uploads_.push_back(name);
  uploader_.FlushNow();
  return digest;
}

Status DiskCacheStore::Sync(std::span<const ObjectName> names) {
  std::map<uint16_t, std::vector<ObjectName>> written;
  std::vector<ObjectName> in_store;
  Status result;
  // Syncing the open descriptor of a deleted file would succeed and make nothing durable.
  for (const ObjectName& name : names) {
    if (!options_.writeback || Verify(name) != Presence::kNotDurable) continue;
    return {Code::kIo, fmt::format("object {} was deleted from the write-back cache and cannot be written "
                                   "there again; it becomes durable with its upload",
                                   name.ToString())};
  }
  {
    MutexLock lock(mu_);
    for (const ObjectName& name : names) {
      // A loss is reported only once. Otherwise it would fail every later sync of other files' data.
      if (auto lost = lost_.find(name); lost != lost_.end()) {
        if (!std::exchange(lost->second, true)) {
          result = {Code::kIo, fmt::format("object {} was lost on the cache disk before its upload; run "
                                           "'curvefs fsck' to list the damaged files",
                                           name.ToString())};
        }
        continue;
      }
      Entry* e = index_.Find(name);
      if (e != nullptr && e->in_write && !e->stored && e->state != State::kRemoving) {
        ++e->pins;
        written[e->disk].push_back(name);
      } else {
        in_store.push_back(name);
      }
    }
  }
  for (const auto& [shard, group] : written) {
    // If the disk hangs, the uploads may make the objects durable instead.
    const auto uploaded = [this, &pinned = group] {
      const MutexLock lock(mu_);
      return std::ranges::all_of(
          pinned, [&](const ObjectName& name) CURVEFS_REQUIRES(mu_) { return index_.Find(name)->stored; });
    };
    const TimedCalls::Required required(uploaded);
    CacheDisk& disk = *shards_[shard].disk;
    Status s = disk.SyncWritten(group);
    disk.RecordResult(s);
    if (s == Code::kUnavailable && uploaded()) continue;
    if (result.ok()) result = std::move(s);
  }
  if (!written.empty()) {
    MutexLock lock(mu_);
    for (const auto& [shard, group] : written) {
      for (const ObjectName& name : group) --index_.Find(name)->pins;
    }
    changed_.NotifyAll();
  }
  if (!result.ok() || in_store.empty()) return result;
  return inner_->Sync(in_store);
}

// Removes an object from the disks, and sets *may_be_in_store if the store may have it too. Returns kBusy if
// it is still being uploaded at `until`.
Status DiskCacheStore::DropLocal(const ObjectName& name, SteadyTime until, bool* may_be_in_store) {
  fills_->Cancel(name);
  EvictClean(name, /*only_parts=*/true);
  RelockableMutexLock lock(mu_);
  *may_be_in_store = true;
  if (!AwaitIdle(name, until)) return Code::kBusy;
  Entry* found = index_.Find(name);
  if (found == nullptr) {
    lost_.erase(name);
    return {};
  }
  if (options_.read_only) return {Code::kReadOnly, "the disk cache is open read-only"};
  CacheDisk& disk = *shards_[found->disk].disk;
  if (found->state == State::kClean) {
    index_.Erase(name);
    lock.Unlock();
    disk.DeleteCached(name);
    return {};
  }
  Entry& e = *found;
  *may_be_in_store = e.tried;
  e.state = State::kRemoving;
  lock.Unlock();
  Status s = disk.RemoveWritten(name);
  if (s.ok()) disk.DeleteCached(name);
  disk.RecordResult(s);
  lock.Lock();
  if (s.ok()) {
    --pending_;
    pending_bytes_ -= e.bytes;
    index_.Erase(name);
    lost_.erase(name);
  } else {
    e.state = State::kPending;
    uploads_.push_back(name);
    uploader_.FlushNow();
  }
  changed_.NotifyAll();
  return s;
}

// Returns true if uploads keep failing. They continue to be retried, so no other request needs to probe the
// store.
bool DiskCacheStore::IsStoreUnreachable() {
  MutexLock lock(mu_);
  return pending_ > 0 && consecutive_failures_ >= kFailuresUntilOutage && !store_is_full_;
}

// Deletes the objects, except those that are still being uploaded at `until`, which it appends to `busy`.
Status DiskCacheStore::DeleteIdle(std::span<const ObjectName> names, SteadyTime until,
                                  std::vector<ObjectName>* busy) {
  std::vector<ObjectName> in_store;
  Status first;
  for (const ObjectName& name : names) {
    bool may_be_in_store;
    Status s = DropLocal(name, until, &may_be_in_store);
    if (s.ok() && may_be_in_store) in_store.push_back(name);
    if (s.code() == Code::kBusy) {
      busy->push_back(name);
    } else if (first.ok()) {
      first = std::move(s);
    }
  }
  // Sync the removals before deleting from the store. Otherwise a crash could bring back a pending upload,
  // which would then leak in the store.
  for (CacheShard& shard : shards_) {
    Status s = shard.disk->SyncRemoved(names);
    if (s.ok()) continue;
    if (first.ok()) first = std::move(s);
    std::erase_if(in_store,
                  [&](const ObjectName& name) { return !shard.disk->SyncRemoved(std::span(&name, 1)).ok(); });
  }
  if (in_store.empty()) return first;
  Status s = IsStoreUnreachable()
                 ? Status(Code::kUnavailable, "cannot delete objects while the data store is unreachable")
             : in_store.size() == 1 ? inner_->Delete(in_store[0])
                                    : inner_->DeleteMany(in_store);
  if (first.ok()) first = std::move(s);
  return first;
}

// Objects that are being uploaded are deleted last, with a short wait. During an outage an upload can take as
// long as its retries.
Status DiskCacheStore::DeleteMany(std::span<const ObjectName> names) {
  if (options_.read_only) return {Code::kReadOnly, "the disk cache is open read-only"};
  std::vector<ObjectName> busy, still_busy;
  Status first = DeleteIdle(names, Clock::System().Steady(), &busy);
  if (busy.empty()) return first;
  if (Status s = DeleteIdle(busy, Clock::System().Steady() + kDeleteUploadWait, &still_busy); first.ok())
    first = std::move(s);
  if (!first.ok() || still_busy.empty()) return first;
  return {Code::kBusy, fmt::format("cannot delete {} being uploaded; retry later",
                                   CountOf(still_busy.size(), "object that is", "objects that are"))};
}

// ---- Uploads

// Sets *fault if the failure is due to the object's file instead of the store.
Status DiskCacheStore::Upload(const ObjectName& name, CacheDisk& disk, uint32_t digest, Fault* fault) {
  auto bytes = [&] {
    const TimedCalls::Required required([this] {
      const MutexLock lock(mu_);
      return stop_;
    });
    return disk.write().ReadWhole(name, digest);
  }();
  if (!bytes && bytes.error().code() == Code::kNotFound && Verify(name) != Presence::kLost)
    bytes = disk.ReadWritten(name, digest);
  if (!bytes) {
    disk.RecordResult(bytes.error());
    const Code code = bytes.error().code();
    if (code != Code::kCorrupt && code != Code::kNotFound) {
      *fault = Fault::kUnreadable;
      return bytes.error();
    }
    auto in_store = inner_->Stat(name);
    if (in_store && in_store->digest == digest)
      return inner_->Sync(std::span(&name, 1));  // An earlier attempt succeeded.
    if (!in_store && in_store.error().code() != Code::kNotFound) return in_store.error();
    *fault = Fault::kDamaged;
    return bytes.error();
  }
  const size_t size = (*bytes)->size();
  const auto stored = inner_->Put(name, {{*std::move(bytes), 0, size}});
  if (!stored && stored.error().code() == Code::kExists) *fault = Fault::kDamaged;  // No retry can succeed.
  if (!stored) return stored.error();
  if (*stored != digest) {
    return {Code::kCorrupt, fmt::format("failed to upload object {}: the store returned a different digest",
                                        name.ToString())};
  }
  return inner_->Sync(std::span(&name, 1));
}

void DiskCacheStore::UploadPending() {
  RelockableMutexLock lock(mu_);
  while (!stop_) {
    const SteadyTime now = Clock::System().Steady();
    for (; !delayed_uploads_.empty() && delayed_uploads_.begin()->first <= now;
         delayed_uploads_.erase(delayed_uploads_.begin()))
      uploads_.push_back(delayed_uploads_.begin()->second);
    if (!delayed_uploads_.empty()) uploader_.ScheduleAt(delayed_uploads_.begin()->first);
    if (uploads_.empty()) return;
    if (now < retry_at_) return uploader_.ScheduleAt(retry_at_);
    if (uploads_.size() > 1) uploader_.FlushNow();
    const ObjectName name = uploads_.front();
    uploads_.pop_front();
    Entry* e = index_.Find(name);
    if (e == nullptr || e->state != State::kPending) continue;  // Deleted since it was queued.
    e->state = State::kUploading;
    e->tried = true;
    CacheDisk& disk = *shards_[e->disk].disk;
    const uint32_t digest = e->digest;
    const bool stored = e->stored;
    lock.Unlock();
    Fault fault = Fault::kNone;
    const Status s = stored ? Status() : Upload(name, disk, digest, &fault);
    lock.Lock();
    EndUpload(name, s, fault);
  }
}

// Backs off one object after a disk error, without delaying the other uploads.
void DiskCacheStore::RetryLater(const ObjectName& name, Entry* entry) {
  entry->state = State::kPending;
  delayed_uploads_.emplace(
      Clock::System().Steady() + options_.min_backoff * (int64_t{1} << std::min<int>(entry->faults, 8)),
      name);
  entry->faults += entry->faults < UINT8_MAX;
  ++stats_.upload_failures;
}

// The entry is in state kUploading, so no other thread removes it while mu_ is released.
void DiskCacheStore::EndUpload(const ObjectName& name, Status status, Fault fault) {
  Entry& e = *index_.Find(name);
  CacheDisk& disk = *shards_[e.disk].disk;
  const bool damaged =
      fault == Fault::kDamaged ||
      (fault == Fault::kUnreadable && status.code() == Code::kIo && e.faults >= kMaxReadFailures);
  const bool newly_lost = damaged && lost_.emplace(name, false).second;
  lost_count_ += newly_lost;
  if (fault == Fault::kNone) ownership_lost_ = status.code() == Code::kNotOwner;
  if (status.ok()) {
    e.stored = true;
    lost_.erase(name);  // The disk has recovered.
    if (consecutive_failures_ >= kFailuresUntilOutage) LogInfo("uploads to the data store work again");
    consecutive_failures_ = 0;
    retry_at_ = {};
  }
  if (status.ok() || damaged) {
    while (e.pins > 0) changed_.Wait(mu_);
    e.in_write = false;  // From now on, reads use read/ or the store.
    mu_.Unlock();
    Status removed = damaged ? disk.Quarantine(name) : disk.RemoveWritten(name);
    disk.RecordResult(removed);
    if (newly_lost) {
      // The path is that of the damaged file.
      const std::string path = removed.ok()
                                   ? fmt::format("{}/damaged/{}", disk.path(), name.ToString())
                                   : fmt::format("{}/write/{}", disk.path(), DirectoryStorePath(name));
      LogError(
          "data lost: an object was lost on the cache disk before its upload; run 'curvefs fsck' to list the "
          "damaged files",
          {{"object", name.ToString()}, {"inode", name.inode}, {"path", path}, {"error", status}});
    }
    mu_.Lock();
    if (!removed.ok()) {
      e.in_write = true;
      RetryLater(name, &e);
    } else {
      --pending_;
      pending_bytes_ -= e.bytes;
      if (e.in_read && !damaged) {
        index_.MarkClean(name, &e);
      } else {
        index_.Erase(name);
      }
      stats_.uploads += !damaged;
    }
  } else if (fault == Fault::kUnreadable) {
    RetryLater(name, &e);
  } else {
    e.state = State::kPending;
    uploads_.push_back(name);
    ++stats_.upload_failures;
    store_is_full_ = IsOutOfSpace(status.code());
    // All uploads back off, because the cause is probably the store and not this object.
    const uint32_t doublings = std::min<uint32_t>(consecutive_failures_++, 20);
    retry_at_ = Clock::System().Steady() +
                std::min<Duration>(options_.max_backoff, options_.min_backoff * (int64_t{1} << doublings));
    if (consecutive_failures_ == kFailuresUntilOutage) {
      LogWarning("uploads to the data store are failing; the data stays on the cache disk and is retried",
                 {{"pending_uploads", pending_}, {"error", status}});
    }
  }
  changed_.NotifyAll();
}

// Returns true if every object is in the store or lost. Files may remain on a disk that fails to remove them.
bool DiskCacheStore::AllStored() {
  if (pending_ > delayed_uploads_.size()) return false;  // A fast path.
  return std::ranges::all_of(index_.entries(), [&](const auto& e) CURVEFS_REQUIRES(mu_) {
    return e.second.state == State::kClean || e.second.stored || lost_.contains(e.first);
  });
}

Status DiskCacheStore::Drain(const std::function<bool(uint64_t objects, uint64_t bytes)>& keep_going) {
  constexpr auto kProgressInterval = std::chrono::milliseconds(200);
  RelockableMutexLock lock(mu_);
  retry_at_ = {};
  for (const auto& [due, name] : std::exchange(delayed_uploads_, {})) uploads_.push_back(name);
  uploader_.FlushNow();
  while (!AllStored()) {
    const uint64_t objects = pending_, bytes = pending_bytes_;
    const bool refused = ownership_lost_;
    const auto is_dead = [](const CacheShard& shard) { return shard.disk->dead(); };
    const bool hopeless =
        std::ranges::any_of(shards_, is_dead) && std::ranges::all_of(index_.entries(), [&](const auto& e) {
          return e.second.state == State::kClean || e.second.stored || is_dead(shards_[e.second.disk]);
        });
    lock.Unlock();
    if (hopeless) {
      return {Code::kUnavailable, fmt::format("cannot upload {} of the write-back cache: {}; repair "
                                              "the disk, and mount again with the same --cache-dir",
                                              CountOf(objects, "object"), stats().disk_problem)};
    }
    if (options_.upload_threads == 0 || options_.read_only || refused ||
        (keep_going && !keep_going(objects, bytes))) {
      return {Code::kInterrupted, fmt::format("the write-back cache has not uploaded {} ({} bytes) yet",
                                              CountOf(objects, "object"), bytes)};
    }
    lock.Lock();
    const SteadyTime report_at = Clock::System().Steady() + kProgressInterval;
    while (pending_ > 0 && changed_.WaitUntil(mu_, report_at)) {
    }
  }
  const bool all_gone = pending_ == 0;
  lock.Unlock();
  const TimedCalls::Required required([all_gone] { return !all_gone; });
  for (CacheShard& shard : shards_) {
    // The data is in the store. The next mount finishes the removals.
    if (Status s = shard.disk->SyncAllRemoved(); all_gone && !s.ok())
      return s == Code::kUnavailable ? Status(Code::kInterrupted, s.message()) : s;
  }
  return {};
}

}  // namespace curvefs::store
