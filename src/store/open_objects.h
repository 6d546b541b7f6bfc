// OpenObjects is the directory store's LRU cache of open object files and their checksum tables. It also
// closes idle files, because another mount may have deleted them, and an open file still occupies space.
#pragma once

#include <cstddef>
#include <list>
#include <memory>
#include <unordered_map>
#include <utility>

#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/disk.h"
#include "common/base/mutex.h"
#include "store/object_format.h"
#include "store/object_store.h"

namespace curvefs::object {

// A directory store syncs up to this many objects one by one, and more of them with a single syncfs(2).
inline constexpr size_t kDirectorySyncOneByOne = 16;

struct OpenObject {
  std::unique_ptr<File> file;
  ChecksumTable table;
};

// Thread-safe. An evicted file stays open until its last user releases it.
class OpenObjects {
 public:
  // Holds at most `limit` files. A file is closed after it has been unused for between `idle` and twice that.
  explicit OpenObjects(size_t limit, Duration idle = std::chrono::seconds(30))
      : limit_(limit), idle_(idle), closer_(idle, [this] { CloseUnused(); }) {}

  std::shared_ptr<const OpenObject> Find(const ObjectName& name);
  void Insert(const ObjectName& name, std::shared_ptr<const OpenObject> object);
  void Erase(const ObjectName& name);

 private:
  struct Entry {
    ObjectName name;
    std::shared_ptr<const OpenObject> object;
    SteadyTime used;
  };
  void CloseUnused();

  const size_t limit_;
  const Duration idle_;
  Mutex mu_;                                      // A leaf in the lock order.
  std::list<Entry> lru_ CURVEFS_GUARDED_BY(mu_);  // Most recently used first.
  std::unordered_map<ObjectName, std::list<Entry>::iterator, ObjectNameHash> by_name_ CURVEFS_GUARDED_BY(mu_);
  DeferredTask closer_;
};

}  // namespace curvefs::object
