// ObjectLru caches what a store knows about its objects, such as open files and checksum tables.
#pragma once

#include <list>
#include <memory>
#include <optional>
#include <unordered_map>

#include "common/base/deferred_task.h"
#include "common/base/mutex.h"
#include "store/object_store.h"

namespace curvefs::store {

// Thread-safe. An evicted value exists until its last user releases it.
template <typename T>
class ObjectLru {
 public:
  // `limit` bounds the total weight. Unless `idle` is 0, a thread evicts a value after it has been unused for
  // between `idle` and twice that.
  explicit ObjectLru(size_t limit, Duration idle = {}) : limit_(limit) {
    if (idle > Duration())
      expiry_.emplace(idle, [this, idle] { EvictUnusedSince(Clock::System().Steady() - idle); });
  }
  ~ObjectLru() {
    if (expiry_) expiry_->Stop();
  }

  // Returns null on a miss.
  std::shared_ptr<const T> Find(const ObjectName& name) {
    const SteadyTime now = Clock::System().Steady();
    const MutexLock lock(mu_);
    const auto found = by_name_.find(name);
    if (found == by_name_.end()) return nullptr;
    lru_.splice(lru_.begin(), lru_, found->second);
    found->second->used = now;
    return found->second->value;
  }

  void Insert(ObjectName name, std::shared_ptr<const T> value, size_t weight = 1) {
    name.location = {};  // It would only take memory.
    const SteadyTime now = Clock::System().Steady();
    Entries evicted;
    const MutexLock lock(mu_);
    Evict(name, &evicted);
    if (expiry_ && lru_.empty()) expiry_->Schedule();
    lru_.push_front({name, std::move(value), weight, now});
    by_name_[name] = lru_.begin();
    weight_ += weight;
    while (weight_ > limit_) Evict(lru_.back().name, &evicted);
  }

  void Erase(const ObjectName& name) {
    Entries evicted;
    const MutexLock lock(mu_);
    Evict(name, &evicted);
  }

 private:
  struct Entry {
    ObjectName name;
    std::shared_ptr<const T> value;
    size_t weight;
    SteadyTime used;
  };
  using Entries = std::list<Entry>;

  // The caller destroys `evicted` after it has released the lock, because that may close files.
  void Evict(const ObjectName& name, Entries* evicted) CURVEFS_REQUIRES(mu_) {
    const auto found = by_name_.find(name);
    if (found == by_name_.end()) return;
    weight_ -= found->second->weight;
    evicted->splice(evicted->end(), lru_, found->second);
    by_name_.erase(found);
  }

  void EvictUnusedSince(SteadyTime time) {
    Entries evicted;
    const MutexLock lock(mu_);
    while (!lru_.empty() && lru_.back().used <= time) Evict(lru_.back().name, &evicted);
    if (!lru_.empty()) expiry_->Schedule();
  }

  const size_t limit_;
  Mutex mu_;
  Entries lru_ CURVEFS_GUARDED_BY(mu_);  // Most recently used first.
  std::unordered_map<ObjectName, typename Entries::iterator, ObjectNameHash> by_name_ CURVEFS_GUARDED_BY(mu_);
  size_t weight_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::optional<DeferredTask> expiry_;
};

}  // namespace curvefs::store
