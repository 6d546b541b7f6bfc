#include "client/data/read_cache.h"

#include <algorithm>
#include <utility>

#include "client/data/data_options.h"
#include "common/base/cancellation.h"
#include "common/base/timed_calls.h"

namespace curvefs::data {

Result<std::shared_ptr<Buffer>> ReadCache::Fetch(ObjectRef object) {
  object.name.hint.repeated = repeated_reads_;
  return ReadIntoNewBuffer(object.size, [&](char* out) {
    return objects_.Read(object.name, object.digest, object.part_at.value_or(0), out, object.size);
  });
}

ReadCache::ReadCache(store::ObjectStore& objects, uint64_t limit_bytes, uint32_t threads,
                     ReadAheadWindow& window, bool repeated_reads)
    : objects_(objects),
      limit_(limit_bytes),
      window_(window),
      repeated_reads_(repeated_reads),
      prefetcher_([this] { PrefetchQueued(); }, threads) {}

ReadCache::~ReadCache() {
  MutexLock lock(mu_);
  stop_ = true;
}

std::shared_ptr<Buffer> ReadCache::Find(const store::ObjectName& name, bool sequential) {
  MutexLock lock(mu_);
  auto it = entries_.find({name.inode, name});
  if (it == entries_.end() || it->second->state != State::kReady) return nullptr;
  if (!sequential) Touch(*it->second);
  return it->second->bytes;
}

// Moves a ready entry to the front of the LRU list.
void ReadCache::Touch(Entry& entry) {
  lru_.splice(lru_.begin(), entry.consumed ? consumed_ : lru_, entry.lru_position);
  entry.consumed = false;
}

bool ReadCache::Contains(const ObjectRef& object) const {
  const MutexLock lock(mu_);
  return entries_.contains({object.name.inode, object.name, object.part_at});
}

void ReadCache::MarkConsumed(const store::ObjectName& name) {
  std::vector<std::shared_ptr<Buffer>> evicted;  // Freed after the lock is released.
  MutexLock lock(mu_);
  auto it = entries_.find({name.inode, name});
  if (it == entries_.end() || it->second->state != State::kReady || it->second->consumed) return;
  consumed_.splice(consumed_.begin(), lru_, it->second->lru_position);
  it->second->consumed = true;
  if (consumed_.size() > kMaxConsumed) Drop(entries_.find(consumed_.back()), &evicted);
}

void ReadCache::Drop(Map::iterator it, std::vector<std::shared_ptr<Buffer>>* evicted) {
  bytes_ -= it->second->bytes->size();
  evicted->push_back(std::move(it->second->bytes));
  (it->second->consumed ? consumed_ : lru_).erase(it->second->lru_position);
  entries_.erase(it);
}

void ReadCache::EvictTo(uint64_t limit, std::vector<std::shared_ptr<Buffer>>* evicted) {
  while (bytes_ > limit && !consumed_.empty()) Drop(entries_.find(consumed_.back()), evicted);
  while (bytes_ > limit && !lru_.empty()) Drop(entries_.find(lru_.back()), evicted);
}

// Accounts for an entry whose data has arrived, and evicts others to make space.
void ReadCache::Admit(Map::iterator it, std::vector<std::shared_ptr<Buffer>>* evicted) {
  const uint64_t size = it->second->object.size;
  if (size > limit_) return (void)entries_.erase(it);
  EvictTo(limit_ - size, evicted);
  lru_.push_front(it->first);
  it->second->lru_position = lru_.begin();
  bytes_ += size;
}

void ReadCache::Insert(const ObjectRef& object, const BufferList& bytes) {
  const auto entry = std::make_shared<Entry>(
      Entry{.state = State::kReady, .object = object, .bytes = Buffer::Make(object.size)});
  CopyOut(bytes, entry->bytes->data());
  std::vector<std::shared_ptr<Buffer>> evicted;  // Freed after the lock is released.
  MutexLock lock(mu_);
  if (const auto [it, fresh] = entries_.try_emplace({object.name.inode, object.name}, entry); fresh)
    Admit(it, &evicted);
}

void ReadCache::RecordPartialRead(const ObjectRef& object, uint64_t cost_bytes) {
  RelockableMutexLock lock(mu_);
  const auto [it, fresh] = spent_.try_emplace(object.name);
  it->second += cost_bytes;
  if (fresh) {
    watched_.push_back(object);
    for (watched_bytes_ += object.size; watched_bytes_ > limit_; watched_.pop_front()) {
      watched_bytes_ -= watched_.front().size;
      spent_.erase(watched_.front().name);
    }
  } else if (it->second >= object.size) {
    it->second = 0;
    lock.Unlock();
    (void)Prefetch(object);
  }
}

// Releases the lock during the read. A prefetch leaves `prefetching_bytes_` in the same critical section in
// which it enters the cache, because an object that counted twice would be evicted by the next prefetch.
Result<std::shared_ptr<Buffer>> ReadCache::ReadNow(const std::shared_ptr<Entry>& entry, bool is_prefetch) {
  entry->state = State::kReading;
  const ObjectRef object = entry->object;
  mu_.Unlock();
  auto bytes = Fetch(object);
  const bool cancelled = !bytes && IsCancelled();
  std::vector<std::shared_ptr<Buffer>> evicted;  // Freed after the lock is released.
  mu_.Lock();
  if (is_prefetch) prefetching_bytes_ -= object.size;
  const Key key{object.name.inode, object.name, object.part_at};
  auto it = entries_.find(key);
  const bool wanted = it != entries_.end() && it->second == entry;  // False after Forget.
  if (bytes) {
    entry->bytes = *bytes;
    if (wanted) Admit(it, &evicted);
  } else {
    if (!cancelled)
      entry->error = bytes.error();  // After a cancellation the waiters read the object themselves.
    if (wanted) entries_.erase(it);
  }
  entry->state = State::kReady;
  read_done_.NotifyAll();
  mu_.Unlock();
  evicted.clear();
  mu_.Lock();
  return bytes;
}

Result<std::shared_ptr<Buffer>> ReadCache::Get(const ObjectRef& object) {
  const Key key{object.name.inode, object.name, object.part_at};
  RelockableMutexLock lock(mu_);
  auto [it, fresh] = entries_.try_emplace(key);
  if (fresh) {
    it->second = std::make_shared<Entry>();
    it->second->object = object;
  }
  const std::shared_ptr<Entry> entry = it->second;
  // Objects are immutable, so a mismatch means that one of the records is wrong. An uncached read reports
  // which.
  if (entry->object.digest != object.digest || entry->object.size != object.size) {
    lock.Unlock();
    return Fetch(object);
  }
  if (entry->state == State::kQueued) return ReadNow(entry, /*is_prefetch=*/false);
  if (entry->state == State::kReading) {
    while (entry->state != State::kReady) {
      if (!WaitUnlessCancelled(read_done_, mu_)) return Fail(CancelledError());
    }
    if (!entry->error.ok()) return Fail(entry->error);
    if (entry->bytes ==
        nullptr) {  // The read was cancelled, or the object was evicted before this thread woke.
      lock.Unlock();
      return Fetch(object);
    }
    return entry->bytes;
  }
  Touch(*entry);
  return entry->bytes;
}

bool ReadCache::Prefetch(const ObjectRef& object) {
  const Key key{object.name.inode, object.name, object.part_at};
  MutexLock lock(mu_);
  if (entries_.contains(key)) return true;
  if (queue_.size() >= kMaxQueue || stop_) return false;
  if (object.name.foreign) prefetcher_.RaiseMaxRuns(kRemoteAheadThreads);
  auto entry = std::make_shared<Entry>();
  entry->object = object;
  entries_[key] = entry;
  queue_.push_back(std::move(entry));
  prefetcher_.FlushNow();
  return true;
}

void ReadCache::PrefetchQueued() {
  MutexLock lock(mu_);
  while (!stop_ && !queue_.empty()) {
    auto entry = std::move(queue_.front());
    queue_.pop_front();
    if (entry->state != State::kQueued) continue;  // A reader has started it already.
    if (!queue_.empty()) prefetcher_.FlushNow();
    const uint64_t size = entry->object.size;
    const uint64_t in_flight_before = prefetching_bytes_ += size;
    // The buffers of prefetches count toward the limit. Part of the cache is left for finished ones.
    std::vector<std::shared_ptr<Buffer>> evicted;
    EvictTo(limit_ - std::min(prefetching_bytes_, limit_ / 4 * 3), &evicted);
    evicted.clear();
    const SteadyTime began = Clock::System().Steady();
    // Best effort: a failed read is repeated, and reported, by the reader that needs it.
    if (ReadNow(entry, /*is_prefetch=*/true))
      window_.RecordPrefetch(std::max(in_flight_before, prefetching_bytes_ + size),
                             Clock::System().Steady() - began);
  }
}

void ReadCache::Forget(InodeId inode) {
  std::vector<std::shared_ptr<Buffer>> evicted;
  MutexLock lock(mu_);
  Key first;
  first.inode = inode;
  for (auto it = entries_.lower_bound(first); it != entries_.end() && it->first.inode == inode;) {
    auto next = std::next(it);
    if (it->second->state == State::kReady) {
      Drop(it, &evicted);
    } else {
      if (it->second->state == State::kQueued)
        it->second->state = State::kReady;  // The read-ahead threads skip it.
      entries_.erase(it);
    }
    it = next;
  }
}

void ReadCache::Clear() {
  std::vector<std::shared_ptr<Buffer>> evicted;
  MutexLock lock(mu_);
  EvictTo(0, &evicted);
}

uint64_t ReadCache::bytes() const {
  MutexLock lock(mu_);
  return bytes_;
}

}  // namespace curvefs::data
