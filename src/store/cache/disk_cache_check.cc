// Detects and repairs changes that other processes make to the cache directories, such as a cleaner of /tmp.
#include <utility>

#include "common/base/log.h"
#include "store/cache/disk_cache_store.h"

namespace curvefs::store {

void DiskCacheStore::CheckDisks() {
  if (options_.read_only) return;
  for (CacheShard& shard : shards_) {
    shard.disk->Recover();
    if (shard.disk->out_of_use()) continue;
    for (const ObjectName& name : shard.disk->TakeUndeleted()) {
      if (!Contains(name)) shard.disk->DeleteCached(name);
    }
  }
  RelockableMutexLock lock(mu_);
  // Each check wakes a helper thread, and a missing file harms only a cache that is in use.
  constexpr size_t kSample = 256, kSampleWhileUnused = 4;
  constexpr uint32_t kChecksUntilUnused = 10;
  const uint64_t uses = stats_.hits + stats_.misses + stats_.fills + stats_.uploads;
  if (std::exchange(uses_at_check_, uses) != uses || pending_ > 0) checks_since_use_ = 0;
  const std::vector<ObjectName> sample =
      index_.NextSample(++checks_since_use_ > kChecksUntilUnused ? kSampleWhileUnused : kSample);
  lock.Unlock();
  for (const ObjectName& name : sample) Verify(name);
  for (size_t disk = 0; disk < shards_.size(); ++disk) {
    if (shards_[disk].disk->ConsumeChanged()) VerifyAll(static_cast<uint16_t>(disk));
  }
}

void DiskCacheStore::VerifyAll(uint16_t disk) {
  CacheShard& shard = shards_[disk];
  // Objects that await their upload go first, while their descriptors are still open.
  std::deque<ObjectName> names;
  {
    MutexLock lock(mu_);
    for (const auto& [name, entry] : index_.entries()) {
      if (entry.disk != disk) continue;
      if (entry.in_write) {
        names.push_front(name);
      } else {
        names.push_back(name);
      }
    }
  }
  for (const ObjectName& name : names) {
    Verify(name);
    MutexLock lock(mu_);
    if (stop_) return;
  }
  RelockableMutexLock lock(mu_);
  fill_backoff_until_ = {};  // Fills may have failed only because the directory was missing.
  const uint64_t dropped = std::exchange(shard.dropped, 0), restored = std::exchange(shard.restored, 0);
  lock.Unlock();
  if (dropped + restored == 0) return;
  LogWarning("another process deleted files of the disk cache", {{"path", shard.disk->path()},
                                                                 {"cached_objects_dropped", dropped},
                                                                 {"pending_uploads_restored", restored}});
}

DiskCacheStore::Presence DiskCacheStore::Verify(const ObjectName& name) {
  RelockableMutexLock lock(mu_);
  const Entry* before = index_.Find(name);
  if (before == nullptr || before->state == State::kRemoving) return Presence::kAbsent;
  if (lost_.contains(name)) return Presence::kLost;
  const bool pending = before->state != State::kClean;
  const uint16_t number = before->disk;
  // The file of an object that has just been uploaded is being removed from write/ on purpose.
  if (options_.read_only || (pending && (before->stored || !before->in_write))) return Presence::kPresent;
  CacheShard& shard = shards_[number];
  CacheDisk& disk = *shard.disk;
  lock.Unlock();
  if (disk.HasFile(name, pending)) return Presence::kPresent;

  lock.Lock();
  Entry* found = index_.Find(name);
  if (found == nullptr || found->state == State::kRemoving) return Presence::kAbsent;
  Entry& entry = *found;
  if (entry.disk != number || pending != (entry.state != State::kClean) ||
      (pending && (entry.stored || !entry.in_write))) {
    lock.Unlock();
    return Verify(name);
  }
  if (!pending) {
    index_.Erase(name);
    ++stats_.vanished;
    ++shard.dropped;
    lock.Unlock();
    disk.MarkChanged();
    if (disk.IsAttached()) (void)disk.read().Delete(name);  // Closes the descriptor, which holds the space.
    return Presence::kAbsent;
  }

  ++entry.pins;
  const uint32_t digest = entry.digest;
  lock.Unlock();
  const Result<bool> restored = disk.Restore(name, digest);
  lock.Lock();
  --entry.pins;
  changed_.NotifyAll();
  if (restored) {
    if (*restored) {
      ++stats_.vanished;
      ++shard.restored;
      disk.MarkChanged();
    }
    return Presence::kPresent;
  }
  if (restored.error().code() != Code::kNotFound) return Presence::kNotDurable;
  // The upload thread removes the entry after it has checked whether an earlier attempt reached the store.
  if (!lost_.emplace(name, false).second) return Presence::kLost;
  ++lost_count_;
  ++stats_.vanished;
  lock.Unlock();
  disk.MarkChanged();
  LogError(
      "data lost: an object was deleted from the write-back cache before its upload; run 'curvefs fsck' to "
      "list the damaged files",
      {{"path", disk.path()}, {"object", name.ToString()}, {"inode", name.inode}});
  return Presence::kLost;
}

}  // namespace curvefs::store
