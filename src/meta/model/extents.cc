#include "meta/model/extents.h"

#include <algorithm>
#include <map>
#include <numeric>
#include <queue>

#include "common/base/crc32c.h"

namespace curvefs::meta {
namespace {

void Emit(std::vector<Piece>* pieces, uint64_t offset, uint64_t end, int record) {
  if (offset >= end) return;
  if (!pieces->empty() && pieces->back().record == record) {
    pieces->back().len += end - offset;
  } else {
    pieces->push_back({offset, end - offset, record});
  }
}

}  // namespace

// Sweeps over the records in offset order, with the active ones in a heap that has the newest on top. The
// index in `records` serves as the age: it follows the sequence within a chunk, and records of different
// chunks never overlap.
std::vector<Piece> Resolve(const std::vector<ChunkRecord>& records, uint64_t offset, uint64_t len) {
  std::vector<Piece> pieces;
  const uint64_t stop = len > ~uint64_t{0} - offset ? ~uint64_t{0} : offset + len;
  std::vector<int> by_offset(records.size());
  std::iota(by_offset.begin(), by_offset.end(), 0);
  std::ranges::sort(by_offset, {}, [&](int i) { return records[static_cast<size_t>(i)].offset; });

  std::priority_queue<int> begun;
  auto next = by_offset.begin();
  uint64_t at = offset;
  while (at < stop) {
    for (; next != by_offset.end() && records[static_cast<size_t>(*next)].offset <= at; ++next)
      begun.push(*next);
    while (!begun.empty() && records[static_cast<size_t>(begun.top())].end() <= at) begun.pop();
    uint64_t until = stop;
    if (next != by_offset.end()) until = std::min(until, records[static_cast<size_t>(*next)].offset);
    int record = -1;
    if (!begun.empty()) {
      record = begun.top();
      const ChunkRecord& r = records[static_cast<size_t>(record)];
      until = std::min(until, r.end());
      if (r.is_zeros()) record = -1;
    }
    Emit(&pieces, at, until, record);
    at = until;
  }
  return pieces;
}

Ranges Union(const std::vector<const ChunkRecord*>& records) {
  Ranges r;
  for (const auto* c : records) r.emplace_back(c->offset, c->end());
  std::sort(r.begin(), r.end());
  Ranges merged;
  for (const auto& [from, to] : r) {
    if (!merged.empty() && from <= merged.back().second) {
      merged.back().second = std::max(merged.back().second, to);
    } else {
      merged.emplace_back(from, to);
    }
  }
  return merged;
}

bool Overlaps(uint64_t from, uint64_t to, const Ranges& ranges) {
  const auto it = std::ranges::upper_bound(ranges, from, {}, &Ranges::value_type::second);
  return it != ranges.end() && it->first < to;
}

std::pair<uint64_t, uint64_t> Uncovered(uint64_t from, uint64_t to, const Ranges& covered) {
  auto it = std::upper_bound(covered.begin(), covered.end(), from,
                             [](uint64_t v, const auto& r) { return v < r.second; });
  if (it != covered.end() && it->first <= from) from = std::min(to, it->second);
  it = std::lower_bound(covered.begin(), covered.end(), to,
                        [](const auto& r, uint64_t v) { return r.second < v; });
  if (it != covered.end() && it->first < to) to = std::max(from, it->first);
  return {from, to};
}

std::optional<std::vector<ChunkRecord>> Join(std::vector<ChunkRecord> left, std::vector<ChunkRecord> right,
                                             uint64_t at) {
  const auto in_both = [at](const ChunkRecord& r) { return r.offset < at && r.end() > at; };
  const auto encoded = [&](const std::vector<ChunkRecord>& records) {
    std::map<uint64_t, std::string> found;
    for (const auto& r : records) {
      if (in_both(r)) found[r.sequence] = EncodeChunk(InodeId(), r);
    }
    return found;
  };
  if (encoded(left) != encoded(right)) return std::nullopt;
  std::erase_if(right, in_both);
  std::ranges::move(right, std::back_inserter(left));
  std::ranges::stable_sort(left, {}, &ChunkRecord::sequence);
  return left;
}

ChunkRecord SliceRecord(ChunkRecord record, uint64_t from, uint64_t to) {
  const uint64_t skip = from - record.offset;
  record.offset = from;
  record.len = to - from;
  if (record.in_any_object()) {
    record.object_offset += skip;
  } else if (record.is_inline()) {
    const uint32_t damage = record.inline_crc ^ Crc32c(record.inline_data);
    record.inline_data = record.inline_data.substr(skip, record.len);
    record.inline_crc = Crc32c(record.inline_data) ^ damage;
  }
  return record;
}

}  // namespace curvefs::meta
