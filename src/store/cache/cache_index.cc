#include "store/cache/cache_index.h"

#include <algorithm>

namespace curvefs::store {
namespace {

constexpr size_t kMaxRemembered = 8192;

}  // namespace

CacheIndex::Entry* CacheIndex::Find(const ObjectName& name) {
  auto it = entries_.find(name);
  return it == entries_.end() ? nullptr : &it->second;
}

std::vector<ObjectName> CacheIndex::PartsOf(const ObjectName& pack) const {
  std::vector<ObjectName> parts;
  for (auto it = parts_.lower_bound({pack.object_id, nullptr});
       it != parts_.end() && it->first == pack.object_id; ++it) {
    if (it->second->inode == pack.inode && *it->second != pack) parts.push_back(*it->second);
  }
  std::ranges::sort(parts);
  return parts;
}

std::vector<ObjectName> CacheIndex::NextSample(size_t count) {
  std::vector<ObjectName> sample;
  const size_t buckets = entries_.bucket_count();  // Each holds at most one object on average.
  for (size_t i = 0; i < std::min(buckets, count); ++i) {
    sample_bucket_ = (sample_bucket_ + 1) % buckets;
    for (auto it = entries_.begin(sample_bucket_); it != entries_.end(sample_bucket_); ++it)
      sample.push_back(it->first);
  }
  return sample;
}

CacheIndex::Entry& CacheIndex::Insert(const ObjectName& name, uint16_t disk, uint64_t bytes) {
  auto& [key, entry] = *entries_.try_emplace(name).first;
  if (PartSize(key) > 0) parts_.emplace(key.object_id, &key);
  entry.disk = disk;
  entry.bytes = bytes;
  return entry;
}

void CacheIndex::MarkClean(const ObjectName& name, Entry* entry) {
  DiskUsage& used = disks_[entry->disk];
  entry->state = State::kClean;
  used.lru.push_front(name);
  entry->lru = used.lru.begin();
  used.clean_bytes += entry->bytes;
}

void CacheIndex::Touch(const Entry& entry) {
  auto& lru = disks_[entry.disk].lru;
  lru.splice(lru.begin(), lru, entry.lru);
}

void CacheIndex::Erase(const ObjectName& name) {
  const auto it = entries_.find(name);
  const Entry& entry = it->second;
  DiskUsage& used = disks_[entry.disk];
  used.bytes -= entry.bytes;
  if (entry.state == State::kClean) {
    used.clean_bytes -= entry.bytes;
    used.lru.erase(entry.lru);
  }
  parts_.erase({it->first.object_id, &it->first});
  entries_.erase(it);
}

std::vector<ObjectName> CacheIndex::Evict(uint16_t disk, uint64_t bytes, size_t max_objects) {
  const DiskUsage& used = disks_[disk];
  const uint64_t before = used.bytes;
  std::vector<ObjectName> victims;
  while (!used.lru.empty() && (before - used.bytes < bytes || used.lru.size() >= max_objects)) {
    victims.push_back(used.lru.back());
    Erase(victims.back());
  }
  return victims;
}

bool RecentObjects::Record(const ObjectName& name) {
  if (!names_.insert(name).second) return true;
  order_.push_back(name);
  if (order_.size() > kMaxRemembered) {
    names_.erase(order_.front());
    order_.pop_front();
  }
  return false;
}

void RecentObjects::Forget(const ObjectName& name) {
  names_.erase(name);
  std::erase(order_, name);
}

}  // namespace curvefs::store
