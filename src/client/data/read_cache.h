// ReadCache is an in-memory LRU cache of objects, with threads that prefetch them.
//
// Objects are immutable, so entries are never invalidated, only evicted. Concurrent readers of an object
// share one request. A reader never waits behind the prefetch queue: if the prefetch of its object has not
// started, the reader fetches the object itself.
#pragma once

#include <cstdint>
#include <deque>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "client/data/read_ahead_window.h"
#include "common/base/buffer.h"
#include "common/base/deferred_task.h"
#include "common/base/mutex.h"
#include "store/object_store.h"

namespace curvefs::data {

// Identifies a whole object, or one file's part of a pack.
struct ObjectRef {
  store::ObjectName name;
  uint32_t digest = 0;
  uint64_t size = 0;
  std::optional<uint64_t> part_at;  // The offset of the part, which has `size` bytes. Not for Insert.
};

// Thread-safe.
class ReadCache {
 public:
  // Reports each prefetch to `window`, which must outlive this object. The first prefetch of a foreign block
  // raises the number of threads to that for a bucket. `repeated_reads` is the value for ReadHint::repeated.
  ReadCache(store::ObjectStore& objects, uint64_t limit_bytes, uint32_t threads, ReadAheadWindow& window,
            bool repeated_reads = false);
  ~ReadCache();

  // Returns the object if it is cached, and null otherwise. Never blocks. A `sequential` hit does not refresh
  // the LRU position.
  std::shared_ptr<Buffer> Find(const store::ObjectName& name, bool sequential);
  // Returns the object, reading it from the store on a miss. Fails like ObjectStore::Read. Errors are not
  // cached.
  Result<std::shared_ptr<Buffer>> Get(const ObjectRef& object);
  // Starts reading the object in the background. Returns false if the queue is full.
  bool Prefetch(const ObjectRef& object);

  // Caches a copy of an object that was just stored.
  void Insert(const ObjectRef& object, const BufferList& bytes);
  // Records a small read that bypassed this cache and cost as much time as `cost_bytes` of a large read. Once
  // such reads have cost as much as the whole object, it is prefetched (the ski rental algorithm). Only as
  // many objects are tracked as fit in the cache, so random reads of a much larger data set prefetch nothing.
  void RecordPartialRead(const ObjectRef& object, uint64_t cost_bytes);

  // Records that a sequential reader has reached the end of the object. The kernel caches that data, so the
  // object is evicted first. This keeps a scan from displacing objects that are read repeatedly.
  void MarkConsumed(const store::ObjectName& name);

  // Returns true if the object, or its part, is cached or being fetched.
  bool Contains(const ObjectRef& object) const;

  // Forget drops the objects that are named after `inode`. Clear drops all objects.
  void Forget(InodeId inode);
  void Clear();

  uint64_t bytes() const;

 private:
  // Ordered by inode first, for Forget.
  struct Key {
    InodeId inode;
    store::ObjectName name;
    std::optional<uint64_t> part_at;
    friend auto operator<=>(const Key&, const Key&) = default;
  };
  enum class State { kQueued, kReading, kReady };
  struct Entry {
    State state = State::kQueued;
    ObjectRef object;
    std::shared_ptr<Buffer> bytes;
    Status error;  // The result of a failed read, for the threads that waited for it.
    bool consumed = false;
    std::list<Key>::iterator lru_position;  // Valid in state kReady. Points into consumed_ or lru_.
  };
  using Map = std::map<Key, std::shared_ptr<Entry>>;

  static constexpr size_t kMaxQueue = 64;
  static constexpr size_t kMaxConsumed =
      2;  // Few, so that their memory is reused while it is in the CPU cache.

  Result<std::shared_ptr<Buffer>> Fetch(ObjectRef object);
  void PrefetchQueued();
  Result<std::shared_ptr<Buffer>> ReadNow(const std::shared_ptr<Entry>& entry, bool is_prefetch)
      CURVEFS_REQUIRES(mu_);
  void Admit(Map::iterator it, std::vector<std::shared_ptr<Buffer>>* evicted) CURVEFS_REQUIRES(mu_);
  void EvictTo(uint64_t limit, std::vector<std::shared_ptr<Buffer>>* evicted) CURVEFS_REQUIRES(mu_);
  void Touch(Entry& entry) CURVEFS_REQUIRES(mu_);
  void Drop(Map::iterator it, std::vector<std::shared_ptr<Buffer>>* evicted) CURVEFS_REQUIRES(mu_);

  store::ObjectStore& objects_;
  const uint64_t limit_;
  ReadAheadWindow& window_;
  const bool repeated_reads_;

  mutable Mutex mu_;  // A leaf in the lock order. Also guards the entries.
  CondVar read_done_;
  Map entries_ CURVEFS_GUARDED_BY(mu_);
  std::list<Key> lru_ CURVEFS_GUARDED_BY(mu_);       // Ready entries, most recently used first.
  std::list<Key> consumed_ CURVEFS_GUARDED_BY(mu_);  // Ready entries after MarkConsumed, in the same order.
  std::deque<std::shared_ptr<Entry>> queue_ CURVEFS_GUARDED_BY(mu_);
  uint64_t bytes_ CURVEFS_GUARDED_BY(mu_) = 0;              // The size of the ready entries.
  uint64_t prefetching_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;  // The size of the prefetches in flight.
  std::deque<ObjectRef> watched_ CURVEFS_GUARDED_BY(mu_);   // Tracked by RecordPartialRead, oldest first.
  std::map<store::ObjectName, uint64_t> spent_ CURVEFS_GUARDED_BY(mu_);  // The cost of their partial reads.
  uint64_t watched_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  DeferredTask prefetcher_;
};

}  // namespace curvefs::data
