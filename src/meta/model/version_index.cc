#include "meta/model/version_index.h"

#include <algorithm>

#include "common/base/bytes.h"
#include "meta/model/delegation.h"
#include "meta/model/snapshots.h"

namespace curvefs::meta {
namespace {

// Either amount of work takes a few milliseconds.
constexpr size_t kKeysPerVisit = 1'000, kVersionsPerScan = 20'000;
// A cursor into the lists consists of a snapshot id and an offset. One into the versions is a longer key.
constexpr size_t kListCursorBytes = 8;

uint64_t IndexedPartitionOf(std::string_view key) {
  return GetBe(key.data(), kKeyHeader - 1);
}

Result<std::optional<std::string>> ScanVersionKeys(const kv::View& state, const std::string& all,
                                                   SnapshotRange range, std::string_view cursor,
                                                   const std::function<void(std::string_view)>& visit) {
  std::optional<std::string> next;
  std::string previous;
  size_t scanned = 0, visited = 0;
  RETURN_IF_ERROR(
      state.Scan(cursor.starts_with(all) ? cursor : all, kv::PrefixEnd(all),
                 [&](std::string_view key, std::string_view value) {
                   if (++scanned > kVersionsPerScan || visited == kKeysPerVisit) {
                     next = key;
                     return false;
                   }
                   if (!range.Contains(SnapshotId(static_cast<uint32_t>(GetBe(key.end() - 4, 4)))))
                     return true;
                   auto version = DecodeVersion(key, value);
                   if (!version || version->key == previous) return true;
                   previous = std::move(version->key);
                   visit(previous);
                   ++visited;
                   return true;
                 }));
  return next;
}

}  // namespace

void VersionIndex::NoteMarker(std::string_view key, SnapshotId id, SnapshotId oldest) {
  DropBelow(partitions_.try_emplace(IndexedPartitionOf(key), Partition{id}).first->second, oldest);
}

void VersionIndex::NoteVersion(std::string_view key, SnapshotId id) {
  if (KindOfKey(key) != KeyKind::kSuperBlock) {
    Saved& saved = saved_[FsId(static_cast<uint32_t>(GetBe(key.data(), 4)))];
    saved = {saved.count + 1, std::max(saved.newest, id)};
  }
  const auto found = partitions_.find(IndexedPartitionOf(key));
  if (found == partitions_.end() || id < found->second.covered_from) return;
  key.remove_prefix(kKeyHeader - 1);
  std::string& keys = found->second.keys[id];
  PutLe(&keys, static_cast<uint16_t>(key.size()));
  keys.append(key);
  found->second.bytes += 2 + key.size();
  bytes_ += 2 + key.size();
  while (bytes_ > max_bytes_) {
    Partition& largest =
        std::ranges::max_element(partitions_, {}, [](auto& p) { return p.second.bytes; })->second;
    DropBelow(largest, SnapshotId(largest.keys.begin()->first.value + 1));
  }
}

void VersionIndex::Forget(std::string_view key) {
  if (const auto forgotten = partitions_.extract(IndexedPartitionOf(key))) bytes_ -= forgotten.mapped().bytes;
}

void VersionIndex::DropBelow(Partition& partition, SnapshotId id) {
  auto& keys = partition.keys;
  for (; !keys.empty() && keys.begin()->first < id; keys.erase(keys.begin())) {
    partition.covered_from = SnapshotId(keys.begin()->first.value + 1);
    partition.bytes -= keys.begin()->second.size();
    bytes_ -= keys.begin()->second.size();
  }
}

Result<std::optional<std::string>> VersionIndex::VisitKeys(
    const kv::View& state, FsId fs, PartitionId partition, SnapshotRange range, std::string_view cursor,
    const std::function<void(std::string_view)>& visit) const {
  const std::string all = KindPrefix(fs, partition, KeyKind::kVersion);
  const auto found = partitions_.find(IndexedPartitionOf(all));
  // If the cursor is from the lists of another leader, the scan starts over.
  if (found == partitions_.end() || range.from < found->second.covered_from ||
      cursor.size() > kListCursorBytes)
    return ScanVersionKeys(state, all, range, cursor, visit);
  size_t offset = 0, visited = 0;
  if (cursor.size() == kListCursorBytes) {
    range.from = SnapshotId(static_cast<uint32_t>(GetBe(cursor.data(), 4)));
    offset = GetBe(cursor.data() + 4, 4);
  }
  const auto& lists = found->second.keys;
  std::string key = PartitionPrefix(fs, partition);
  for (auto list = lists.lower_bound(range.from); list != lists.end() && list->first < range.to; ++list) {
    const std::string_view keys = list->second;
    ByteReader reader(keys.substr(std::min(std::exchange(offset, 0), keys.size())));
    for (; reader.remaining() > 0; ++visited) {
      if (visited == kKeysPerVisit) {
        std::string next;
        PutBe(&next, list->first.value, 4);
        PutBe(&next, keys.size() - reader.remaining(), 4);
        return next;
      }
      const std::string_view rest = reader.Bytes(reader.Le<uint16_t>());
      if (!reader.ok() || rest.empty()) return Fail(Code::kInvalid, "the cursor is malformed");
      visit(key.replace(kKeyHeader - 1, std::string::npos, rest));
    }
  }
  return std::nullopt;
}

}  // namespace curvefs::meta
