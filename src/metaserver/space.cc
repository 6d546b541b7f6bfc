#include "metaserver/space.h"

#include <algorithm>
#include <string>
#include <string_view>

#include "base/bytes.h"
#include "meta/keys.h"

namespace curvefs::metaserver {

Status ForEachPartition(const kv::View& state, const std::function<bool(FsId, PartitionId)>& visit) {
  constexpr size_t kPartitionPrefix = meta::kKeyHeader - 1;
  for (std::string from = meta::KindPrefix(FsId(1), PartitionId(0), {}); !from.empty();) {
    std::string key;
    RETURN_IF_ERROR(state.Scan(from, "", [&](std::string_view k, std::string_view) {
      key = k;
      return false;
    }));
    if (key.empty()) return {};
    if (key.size() < meta::kKeyHeader) {  // Not a key of any file system.
      from = key + '\0';
      continue;
    }
    const FsId fs(static_cast<uint32_t>(GetBe(key.data(), 4)));
    const PartitionId partition = meta::PartitionOfKey(key);
    if (!visit(fs, partition)) return {};
    from = kv::PrefixEnd(key.substr(0, kPartitionPrefix));
  }
  return {};
}

Status SkipIdsAfterDataLoss(const kv::View& state, kv::WriteBatch* batch) {
  constexpr uint64_t kInodes = uint64_t{1} << 32, kObjects = uint64_t{1} << 40;  // Of 2^40 and 2^62 ids.
  std::vector<std::string> keys;
  RETURN_IF_ERROR(ForEachPartition(state, [&](FsId fs, PartitionId partition) {
    keys.push_back(meta::PartitionKey(fs, partition));
    return true;
  }));
  for (const std::string& key : keys) {
    std::string value;
    const Status read = state.Get(key, &value);
    if (read.code() == Code::kNotFound) continue;  // The partition is in another copyset.
    RETURN_IF_ERROR(read);
    ASSIGN_OR_RETURN(meta::PartitionRecord counters, meta::DecodePartition(value));
    counters.next_inode = std::min(counters.next_inode + kInodes, kInodeCounterMask + 1);
    counters.next_object_id += kObjects;
    batch->Set(key, meta::EncodePartition(counters));
  }
  return {};
}

Status FindFreed(const kv::View& state, FsId fs, PartitionId partition,
                 std::vector<object::ObjectName>* found, size_t max) {
  const std::string begin = meta::KindPrefix(fs, partition, meta::KeyKind::kFree);
  return state.Scan(begin, kv::PrefixEnd(begin), [&](std::string_view key, std::string_view value) {
    meta::ParsedKey parsed;
    if (!meta::ParseKey(key, &parsed)) return true;
    if (auto f = meta::DecodeFreeObject(parsed.object_id, value))
      found->push_back(NameOf(fs, {f->object_id, f->block, f->compaction, f->inode}));
    return found->size() < max;
  });
}

Status FindUnderusedPacks(const kv::View& state, FsId fs, PartitionId partition, size_t max,
                          std::string* from, std::vector<meta::SharedObject>* found) {
  const std::string all = meta::KindPrefix(fs, partition, meta::KeyKind::kRefs);
  if (!from->empty() && !from->starts_with(all))
    return {Code::kInvalid, "the cursor for listing underused packs belongs to another partition"};
  const std::string begin = from->empty() ? all : *from;
  from->clear();
  return state.Scan(begin, kv::PrefixEnd(all), [&](std::string_view key, std::string_view value) {
    if (max-- == 0 || found->size() >= kMaxListedPacks) {
      *from = key;
      return false;
    }
    meta::ParsedKey parsed;
    const auto refs = meta::DecodeRefs(value);
    std::string shared;
    // Skip malformed records; fsck reports them.
    if (!refs || refs->live == 0 || !meta::ParseKey(key, &parsed) ||
        !state.Get(meta::SharedKey(fs, partition, parsed.object_id), &shared).ok())
      return true;
    auto object = meta::DecodeShared(parsed.object_id, shared);
    if (object && refs->live < object->size / 2) found->push_back(*std::move(object));
    return true;
  });
}

}  // namespace curvefs::metaserver
