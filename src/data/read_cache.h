// ReadCache: whole objects in memory, the least recently used dropped first, and the threads that read ahead.
//
// Objects are immutable, so nothing here is ever invalidated, only evicted. An object that is being read is
// read once: others who need it wait for the first. A reader does not wait behind the queue of the
// read-ahead: what has not been begun it reads itself.
#pragma once

#include <cstdint>
#include <deque>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <thread>
#include <utility>
#include <vector>

#include "base/buffer.h"
#include "base/mutex.h"
#include "object/object_store.h"

namespace curvefs::data {

// What is needed to read an object whole, or one file's part of it.
struct ObjectRef {
  object::ObjectName name;
  uint32_t digest = 0;
  uint64_t size = 0;
  std::optional<uint64_t> part_at;  // only for Get
};

class ReadCache {
 public:
  ReadCache(object::ObjectStore& objects, uint64_t limit_bytes, uint32_t threads);
  ~ReadCache();

  // The object's bytes if they are here now; null otherwise. Never blocks. A sequential reader does not make
  // it worth keeping.
  std::shared_ptr<Buffer> Find(const object::ObjectName& name, bool sequential);
  // The object's bytes, read if need be. Errors as of ObjectStore::Read; they are not remembered.
  Result<std::shared_ptr<Buffer>> Get(const ObjectRef& object);
  // Asks for the object to be read in the background. False if too much is waiting already.
  bool Prefetch(const ObjectRef& object);

  // An object that has just been stored, and is likely to be read soon.
  void Keep(const ObjectRef& object, const BufferList& bytes);
  // A small part of the object is read past this cache, which costs as much as `cost_bytes` of a large read.
  // When such reads have cost as much as the whole would, it is prefetched ("ski rental"). Only as many
  // objects are watched as would fit here, so readers of a much larger set fetch none.
  void NotePart(const ObjectRef& object, uint64_t cost_bytes);

  // A sequential reader has passed the object's end: whoever sits above keeps what it has read, so the object
  // may go soon. Its memory serves the next ones, and what is read again and again stays.
  void PassedBy(const object::ObjectName& name);

  // Notes that the object is read for `inode`, and says whether its other files are likely to follow: it was
  // just read for another, or lately for several. Who reads a large set of files shuffled does neither.
  bool IsReadWith(const object::ObjectName& name, InodeId inode);

  // Drops all objects that were first written for `inode`; all.
  void Forget(InodeId inode);
  void Clear();

  uint64_t bytes() const;

 private:
  // Ordered by inode first, for Forget.
  struct Key {
    InodeId inode;
    object::ObjectName name;
    std::optional<uint64_t> part_at;
    friend auto operator<=>(const Key&, const Key&) = default;
  };
  enum class State { kQueued, kReading, kReady };
  struct Entry {
    State state = State::kQueued;
    ObjectRef object;
    std::shared_ptr<Buffer> bytes;
    Status error;  // of the read that has just ended, for those who wait for it
    bool passed_by = false;
    std::list<Key>::iterator by_use;  // if kReady: in passed_ if passed_by, else in by_use_
  };
  using Map = std::map<Key, std::shared_ptr<Entry>>;

  static constexpr size_t kMaxQueue = 64;
  static constexpr size_t kMaxLately = 64;
  static constexpr int kSeveral = 3;
  static constexpr size_t kMaxPassed = 2;  // objects: their memory, still warm, serves those to come

  void ReadAheadMain();
  Result<std::shared_ptr<Buffer>> ReadNow(const std::shared_ptr<Entry>& entry) CURVEFS_REQUIRES(mu_);
  void Admit(Map::iterator it, std::vector<std::shared_ptr<Buffer>>* evicted) CURVEFS_REQUIRES(mu_);
  void EvictTo(uint64_t limit, std::vector<std::shared_ptr<Buffer>>* evicted) CURVEFS_REQUIRES(mu_);
  void Use(Entry& entry) CURVEFS_REQUIRES(mu_);
  void Drop(Map::iterator it, std::vector<std::shared_ptr<Buffer>>* evicted) CURVEFS_REQUIRES(mu_);

  object::ObjectStore& objects_;
  const uint64_t limit_;

  mutable Mutex mu_;  // a leaf; guards the entries, too
  CondVar work_;
  CondVar read_done_;
  Map entries_ CURVEFS_GUARDED_BY(mu_);
  std::list<Key> by_use_ CURVEFS_GUARDED_BY(mu_);  // the ready ones, most recent first
  std::list<Key> passed_ CURVEFS_GUARDED_BY(mu_);  // the same, of those passed by
  std::deque<std::pair<object::ObjectName, InodeId>> lately_ CURVEFS_GUARDED_BY(mu_);  // read for whom
  std::deque<std::shared_ptr<Entry>> queue_ CURVEFS_GUARDED_BY(mu_);
  uint64_t bytes_ CURVEFS_GUARDED_BY(mu_) = 0;                            // of the ready ones
  std::deque<ObjectRef> watched_ CURVEFS_GUARDED_BY(mu_);                 // by NotePart, the oldest first
  std::map<object::ObjectName, uint64_t> spent_ CURVEFS_GUARDED_BY(mu_);  // on each of them
  uint64_t watched_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::vector<std::thread> threads_;
};

}  // namespace curvefs::data
