#include "meta/copyset/space.h"

#include <algorithm>
#include <map>
#include <string>
#include <string_view>

#include "common/base/bytes.h"
#include "common/base/hash.h"
#include "meta/model/keys.h"
#include "meta/model/volume_space.h"
#include "meta/proto/shared_numbers.h"

namespace curvefs::metaserver {
namespace {

constexpr size_t kChunkScanSlice = 2'000;  // Records per scan. The scan always completes a chunk.

// The thresholds are the lowest that client/data/extents.h and client/data/compaction_plan.h apply.
bool MayNeedCompaction(const meta::Reader& reader, std::vector<meta::ChunkRecord> records) {
  constexpr size_t kFewRecords = 20;
  constexpr uint64_t kMinUnusedBytes = 64 << 10;
  if (records.size() > kFewRecords) return true;
  std::ranges::sort(records, {}, &meta::ChunkRecord::offset);
  std::map<ObjectId, uint64_t> used;
  uint64_t inline_bytes = 0, end = 0;
  for (const meta::ChunkRecord& record : records) {
    if (record.is_foreign()) continue;  // Its hidden bytes take no space.
    if (record.offset < end) return true;
    end = record.end();
    inline_bytes += record.inline_data.size();
    used[record.object_id] += record.len;
  }
  if (inline_bytes > kDefaultInlineMax) return true;
  return std::ranges::any_of(records, [&](const meta::ChunkRecord& record) {
    const uint64_t bytes = used[record.object_id];
    if (!record.in_object() || record.loan || bytes + std::max(bytes, kMinUnusedBytes) > record.object_size)
      return false;
    std::string pack;  // Packs are found by their reference counts.
    const PartitionId partition = PartitionOf(record.object_inode);
    return !reader.view().Get(meta::SharedKey(reader.fs().fs, partition, record.object_id), &pack).ok();
  });
}

Status AddToBacklog(const meta::Reader& reader, PartitionId partition, Backlog* backlog) {
  const std::string freed = meta::KindPrefix(reader.fs().fs, partition, meta::KeyKind::kFree);
  RETURN_IF_ERROR(reader.view().ScanPrefix(freed, [&](std::string_view, std::string_view) {
    if (backlog->freed_objects == proto::kMaxCountedFreedObjects) return false;
    ++backlog->freed_objects;
    return true;
  }));
  ASSIGN_OR_RETURN(const auto owners, meta::ListSpaceOwners(reader, partition));
  for (const uint64_t owner : owners) backlog->unclaimed_accounts += !SessionExists(reader.view(), owner);
  ASSIGN_OR_RETURN(const meta::PartitionRecord counters, reader.GetPartition(partition));
  // Two changes need a pass although the counters stay the same: a new backup makes an old one expire, and an
  // orphan that is retired makes the trash grow.
  std::string other;
  if (partition == PartitionId(0)) (void)reader.view().Get(meta::CatalogKey(reader.fs().fs), &other);
  const std::string orphans = meta::KindPrefix(reader.fs().fs, partition, meta::KeyKind::kOrphan);
  size_t orphans_left = 1'000;
  RETURN_IF_ERROR(reader.view().ScanPrefix(orphans, [&](std::string_view key, std::string_view) {
    other += key;
    return --orphans_left > 0;
  }));
  backlog->fingerprint ^= Xxh3(freed + meta::EncodePartition(counters) + other);
  return {};
}

}  // namespace

Status ForEachPartition(const kv::View& state, const std::function<bool(FsId, PartitionId)>& visit,
                        FsId first) {
  constexpr size_t kPartitionPrefix = meta::kKeyHeader - 1;
  for (std::string from = meta::KindPrefix(first, PartitionId(0), {}); !from.empty();) {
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
    if (!visit(meta::FsOfKey(key), meta::PartitionOfKey(key))) return {};
    from = kv::PrefixEnd(key.substr(0, kPartitionPrefix));
  }
  return {};
}

Result<std::vector<PartitionId>> ListPartitions(const kv::View& state, FsId fs) {
  std::vector<PartitionId> partitions;
  const auto add = [&](FsId owner, PartitionId partition) {
    if (owner == fs) partitions.push_back(partition);
    return owner == fs;
  };
  RETURN_IF_ERROR(ForEachPartition(state, add, fs));
  return partitions;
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

Status FindFreed(const kv::View& state, FsId fs, PartitionId partition, std::vector<store::ObjectName>* found,
                 size_t max) {
  const std::string begin = meta::KindPrefix(fs, partition, meta::KeyKind::kFree);
  return state.ScanPrefix(begin, [&](std::string_view key, std::string_view value) {
    meta::ParsedKey parsed;
    if (!meta::ParseKey(key, &parsed)) return true;
    if (auto f = meta::DecodeFreeObject(parsed.object_id, value)) found->push_back(NameOf(fs, *f));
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

Result<std::vector<meta::SharedObject::User>> FindFragmentedChunks(const meta::Reader& reader,
                                                                   PartitionId partition, std::string* from) {
  const std::string all = meta::KindPrefix(reader.fs().fs, partition, meta::KeyKind::kChunk);
  if (!from->empty() && !from->starts_with(all))
    return Fail(Code::kInvalid, "the cursor for listing fragmented chunks belongs to another partition");
  const std::string begin = from->empty() ? all : *from;
  from->clear();
  std::map<meta::SharedObject::User, std::vector<meta::ChunkRecord>> chunks;
  size_t scanned = 0;
  RETURN_IF_ERROR(
      reader.view().Scan(begin, kv::PrefixEnd(all), [&](std::string_view key, std::string_view value) {
        meta::ParsedKey parsed;
        if (!meta::ParseKey(key, &parsed)) return true;  // fsck reports malformed records.
        const meta::SharedObject::User chunk{parsed.inode, parsed.chunk_index};
        if (scanned >= kChunkScanSlice && !chunks.contains(chunk)) {
          *from = key;
          return false;
        }
        scanned += 1 + value.size() / kDefaultInlineMax;
        if (auto record = meta::DecodeChunk(parsed.inode, parsed.sequence, value))
          chunks[chunk].push_back(*std::move(record));
        return true;
      }));
  std::vector<meta::SharedObject::User> found;
  for (auto& [chunk, records] : chunks) {
    if (MayNeedCompaction(reader, std::move(records))) found.push_back(chunk);
  }
  return found;
}

Result<Backlog> MeasureBacklog(const meta::Reader& reader) {
  Backlog backlog;
  ASSIGN_OR_RETURN(const auto partitions, ListPartitions(reader.view(), reader.fs().fs));
  for (const PartitionId partition : partitions) RETURN_IF_ERROR(AddToBacklog(reader, partition, &backlog));
  return backlog;
}

bool SessionExists(const kv::View& state, uint64_t session) {
  std::string value;
  return state.Get(meta::SessionKey(session), &value).code() != Code::kNotFound;
}

}  // namespace curvefs::metaserver
