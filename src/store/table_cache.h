// An LRU cache of the checksum tables of objects. With the table cached, one request is enough to read and
// verify a part of an object.
#pragma once

#include <cstddef>
#include <cstdint>
#include <list>
#include <memory>
#include <string>
#include <unordered_map>

#include "common/base/mutex.h"
#include "store/object_format.h"

namespace curvefs::object {

// Thread-safe.
class TableCache {
 public:
  explicit TableCache(size_t limit_bytes) : limit_(limit_bytes) {}

  std::shared_ptr<const ChecksumTable> Find(const std::string& key);  // Returns null on a miss.
  void Insert(const std::string& key, std::shared_ptr<const ChecksumTable> table);
  void Erase(const std::string& key);
  size_t bytes() const;

 private:
  struct Entry {
    std::string key;
    std::shared_ptr<const ChecksumTable> table;
    size_t bytes() const { return 2 * key.size() + table->units.size() * sizeof(uint32_t) + 200; }
  };
  void EraseLocked(const std::string& key) CURVEFS_REQUIRES(mu_);

  const size_t limit_;
  mutable Mutex mu_;                              // A leaf in the lock order.
  std::list<Entry> lru_ CURVEFS_GUARDED_BY(mu_);  // Most recently used first.
  std::unordered_map<std::string, std::list<Entry>::iterator> by_key_ CURVEFS_GUARDED_BY(mu_);
  size_t bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
};

}  // namespace curvefs::object
