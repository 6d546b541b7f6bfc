// The in-memory bookkeeping of DiskCacheStore. These classes do no I/O and are not thread-safe.
#pragma once

#include <cstdint>
#include <deque>
#include <list>
#include <set>
#include <unordered_map>
#include <vector>

#include "store/object_store.h"

namespace curvefs::store {

// Records which objects are on which cache disk, how much space they take, and their eviction order.
class CacheIndex {
 public:
  enum class State : uint8_t {
    kClean,      // The store has the object too.
    kPending,    // Waiting for its upload.
    kUploading,  // A thread is uploading it.
    kRemoving,   // A thread is removing it.
  };
  struct Entry {
    uint16_t disk = 0;
    State state = State::kClean;
    bool in_read = false, in_write = false;  // Whether it can be read from read/ and from write/.
    bool tried = false;                      // The store may have it.
    bool stored = false;                     // The store has it, but its file is still in write/.
    uint8_t faults = 0;                      // How often the disk failed to read or remove it.
    uint32_t digest = 0;                     // Set for pending uploads.
    uint32_t pins = 0;                       // The Sync calls that need its file in write/.
    uint64_t bytes = 0;                      // The size of its file.
    uint64_t round = 0;                      // The upload round in which it became pending.
    std::list<ObjectName>::iterator lru;     // Valid in state kClean.
  };
  using Entries = std::unordered_map<ObjectName, Entry, ObjectNameHash>;
  struct DiskUsage {
    std::list<ObjectName> lru;  // The clean objects, most recently used first.
    uint64_t bytes = 0;         // All objects, plus reservations for writes in progress.
    uint64_t clean_bytes = 0;
  };

  explicit CacheIndex(size_t disks) : disks_(disks) {}

  const Entries& entries() const { return entries_; }
  const DiskUsage& usage(size_t disk) const { return disks_[disk]; }
  // Returns null if the object is unknown. The pointer is valid until the object is erased.
  Entry* Find(const ObjectName& name);
  // Returns the cached parts of a pack; see PartName.
  std::vector<ObjectName> PartsOf(const ObjectName& pack) const;
  // Returns at most about `count` objects. Successive calls cycle through all of them.
  std::vector<ObjectName> NextSample(size_t count);

  void Reserve(uint16_t disk, uint64_t bytes) { disks_[disk].bytes += bytes; }
  void Release(uint16_t disk, uint64_t bytes) { disks_[disk].bytes -= bytes; }
  // Adds an object whose space is reserved. The caller must set its state or call MarkClean.
  Entry& Insert(const ObjectName& name, uint16_t disk, uint64_t bytes);
  // Makes the object evictable.
  void MarkClean(const ObjectName& name, Entry* entry);
  // Makes a clean object the most recently used one.
  void Touch(const Entry& entry);
  // Removes a known object and releases its space. The caller deletes its file.
  void Erase(const ObjectName& name);
  // Erases and returns the least recently used clean objects, until it has released `bytes` and fewer than
  // `max_objects` of them remain.
  std::vector<ObjectName> Evict(uint16_t disk, uint64_t bytes, size_t max_objects = SIZE_MAX);

 private:
  Entries entries_;
  std::set<std::pair<ObjectId, const ObjectName*>> parts_;  // Points to the keys of entries_.
  std::vector<DiskUsage> disks_;
  size_t sample_bucket_ = 0;  // The bucket of entries_ where NextSample continues.
};

// Remembers the latest few thousand objects that it was given.
class RecentObjects {
 public:
  // Returns true if the same object was also recorded recently.
  bool Record(const ObjectName& name);
  void Forget(const ObjectName& name);

 private:
  std::deque<ObjectName> order_;
  std::set<ObjectName> names_;
};

}  // namespace curvefs::store
