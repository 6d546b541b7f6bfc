#include "store/table_cache.h"

#include <utility>

namespace curvefs::object {

std::shared_ptr<const ChecksumTable> TableCache::Find(const std::string& key) {
  MutexLock lock(mu_);
  auto found = by_key_.find(key);
  if (found == by_key_.end()) return nullptr;
  lru_.splice(lru_.begin(), lru_, found->second);
  return found->second->table;
}

void TableCache::Insert(const std::string& key, std::shared_ptr<const ChecksumTable> table) {
  MutexLock lock(mu_);
  EraseLocked(key);
  lru_.push_front({key, std::move(table)});
  by_key_[key] = lru_.begin();
  bytes_ += lru_.front().bytes();
  while (bytes_ > limit_ && !lru_.empty()) EraseLocked(std::string(lru_.back().key));
}

void TableCache::Erase(const std::string& key) {
  MutexLock lock(mu_);
  EraseLocked(key);
}

void TableCache::EraseLocked(const std::string& key) {
  auto found = by_key_.find(key);
  if (found == by_key_.end()) return;
  bytes_ -= found->second->bytes();
  lru_.erase(found->second);
  by_key_.erase(found);
}

size_t TableCache::bytes() const {
  MutexLock lock(mu_);
  return bytes_;
}

}  // namespace curvefs::object
