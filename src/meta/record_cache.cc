#include "meta/record_cache.h"

#include <algorithm>

#include "meta/keys.h"

namespace curvefs::meta {

std::string_view RecordCache::CachedUntil(std::string_view begin) const {
  auto after = known_.upper_bound(begin);
  if (after == known_.begin()) return begin;
  const std::string& end = std::prev(after)->second;
  return std::max<std::string_view>(begin, end);
}

Status RecordCache::Get(std::string_view key, std::string* value) const {
  if (auto found = records_.find(key); found != records_.end()) {
    if (!found->second.exists) return Code::kNotFound;
    *value = found->second.value;
    return {};
  }
  if (CachedUntil(key) != key) return Code::kNotFound;
  missing_.push_back(RangeToFetch(key));
  return Code::kUnavailable;
}

// Returns the range to fetch for a missed key. Dentries, xattrs, chunk records and links are usually read
// together, so it covers all of the inode's records of that kind. A directory that did not fit into one reply
// is fetched name by name.
RecordCache::Range RecordCache::RangeToFetch(std::string_view key) const {
  ParsedKey parsed;
  if (ParseKey(key, &parsed)) {
    const std::string all = InodePrefix(parsed.fs, parsed.kind, parsed.inode);
    switch (parsed.kind) {
      case KeyKind::kDentry:
        if (CachedUntil(all) == all) return {all, kv::PrefixEnd(all)};
        break;
      case KeyKind::kXattr:
      case KeyKind::kChunk:
      case KeyKind::kLink:
        return {std::string(CachedUntil(all)), kv::PrefixEnd(all)};
      default:
        break;
    }
  }
  return {std::string(key), std::string(key) + '\0'};
}

Status RecordCache::Scan(std::string_view begin, std::string_view end, const Visitor& visit) const {
  CURVEFS_CHECK(!end.empty());
  const std::string_view known = std::min(CachedUntil(begin), end);
  for (auto it = records_.lower_bound(begin); it != records_.end() && it->first < known; ++it) {
    if (it->second.exists && !visit(it->first, it->second.value)) return {};
  }
  if (known == end) return {};
  missing_.push_back({std::string(known), std::string(end)});
  return Code::kUnavailable;
}

std::vector<RecordCache::Range> RecordCache::TakeMissing() {
  std::vector<Range> taken;
  for (Range& range : std::exchange(missing_, {})) {
    if (std::ranges::find(taken, range) == taken.end()) taken.push_back(std::move(range));
  }
  return taken;
}

void RecordCache::Put(std::string_view key, std::string_view value) {
  auto [it, added] = records_.try_emplace(std::string(key));
  if (!added) return;
  it->second.value = value;
  it->second.exists = true;
}

void RecordCache::Learn(const Range& range, const Pairs& pairs) {
  for (const auto& [key, value] : pairs) Put(key, value);
  if (range.begin >= range.end) return;
  std::string begin = range.begin, end = range.end;
  auto it = known_.upper_bound(begin);
  if (it != known_.begin() && std::prev(it)->second >= begin) --it;
  while (it != known_.end() && it->first <= end) {
    begin = std::min(begin, it->first);
    end = std::max(end, it->second);
    it = known_.erase(it);
  }
  known_.emplace(std::move(begin), std::move(end));
}

void RecordCache::LearnUnused(FsId fs, PartitionId partition, uint64_t next_inode, uint64_t next_object_id) {
  for (const KeyKind kind : {KeyKind::kInode, KeyKind::kDentry, KeyKind::kChunk, KeyKind::kXattr,
                             KeyKind::kOrphan, KeyKind::kLink, KeyKind::kQuota}) {
    Learn({InodePrefix(fs, kind, MakeInodeId(partition, next_inode)),
           kv::PrefixEnd(KindPrefix(fs, partition, kind))},
          {});
  }
  const ObjectId object_id(next_object_id);
  Learn({FreeKey(fs, partition, object_id), kv::PrefixEnd(KindPrefix(fs, partition, KeyKind::kFree))}, {});
  Learn({RefsKey(fs, partition, object_id), kv::PrefixEnd(KindPrefix(fs, partition, KeyKind::kRefs))}, {});
  Learn({SharedKey(fs, partition, object_id), kv::PrefixEnd(KindPrefix(fs, partition, KeyKind::kShared))},
        {});
}

void RecordCache::Change(const kv::WriteBatch& batch) {
  kv::WriteBatch::ForEachTrusted(batch.encoded(),
                                 [&](kv::RecordType type, std::string_view key, std::string_view value) {
                                   Record& record = records_[std::string(key)];
                                   record.exists = type == kv::RecordType::kSet;
                                   record.value = value;
                                   changed_bytes_ += value.size();
                                   if (record.changed) return;
                                   record.changed = true;
                                   changed_.emplace_back(key);
                                   changed_bytes_ += kBytesPerChangedKey + key.size();
                                 });
}

kv::WriteBatch RecordCache::TakeChanges() {
  kv::WriteBatch batch;
  for (const std::string& key : std::exchange(changed_, {})) {
    Record& record = records_[key];
    record.changed = false;
    if (record.exists) {
      batch.Set(key, record.value);
    } else {
      batch.Del(key);
    }
  }
  changed_bytes_ = 0;
  return batch;
}

void RecordCache::Clear() {
  records_.clear();
  known_.clear();
  changed_.clear();
  changed_bytes_ = 0;
  missing_.clear();
}

}  // namespace curvefs::meta
