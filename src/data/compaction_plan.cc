#include "data/compaction_plan.h"

#include <algorithm>
#include <map>
#include <utility>

namespace curvefs::data {
namespace {

using Records = std::vector<meta::ChunkRecord>;

constexpr uint64_t kWorthFreeing = 64 << 10;  // unused bytes of an object
constexpr uint64_t kWorthARecord = 96 << 10;  // bytes that the background rewrites to save one

bool IsMostlyUnused(uint64_t bytes, uint64_t used) {
  return used + std::max(used, kWorthFreeing) <= bytes;
}

// The records of each block, or of several where a record lies in more than one.
std::vector<Records> ByBlocks(const Layout& layout, Records records) {
  std::ranges::sort(records, {}, &meta::ChunkRecord::offset);
  std::vector<Records> groups;
  uint64_t last_block = 0;
  for (auto& r : records) {
    if (groups.empty() || r.offset / layout.block_size > last_block) groups.emplace_back();
    last_block = std::max(last_block, (r.end() - 1) / layout.block_size);
    groups.back().push_back(std::move(r));
  }
  return groups;
}

Merge MergeOf(const Layout& layout, Records records) {
  std::ranges::sort(records, {}, &meta::ChunkRecord::sequence);
  auto pieces =
      Resolve(records, layout.ChunkOf(records.front().offset) * layout.chunk_size, layout.chunk_size);
  std::vector<Range> runs;
  for (const Piece& p : pieces) {
    if (p.record < 0) continue;
    if (runs.empty() || runs.back().end != p.offset) runs.push_back({p.offset, p.offset});
    runs.back().end = p.end();
  }
  return {std::move(records), std::move(pieces), PlanObjects(layout, runs)};
}

uint64_t VisibleBytes(const Merge& merge) {
  uint64_t bytes = 0;
  for (const auto& object : merge.objects) bytes += object.bytes;
  return bytes;
}

// Merging scattered runs may gain little: in the background half of the records have to go.
bool IsWorthIt(const Merge& merge, bool crowded, bool asked_for) {
  const uint64_t visible = VisibleBytes(merge), before = merge.records.size();
  uint64_t stored = 0, after = 0;
  for (const auto& r : merge.records) stored += r.in_object() ? r.len : 0;
  for (const auto& object : merge.objects) after += object.parts.size();
  if (IsMostlyUnused(stored, visible)) return true;
  return asked_for ? after < before
                   : crowded && after * 2 <= before && (before - after) * kWorthARecord >= visible;
}

// Objects that are named after other files are for Repack.
Records WorthMoving(InodeId inode, Records records, bool inline_ones) {
  std::map<ChunkId, uint64_t> used;
  for (const auto& r : records) used[r.chunk_id] += r.len;
  std::erase_if(records, [&](const auto& r) {
    if (r.is_inline()) return !inline_ones;
    return !r.in_object() || r.object_inode != inode || !IsMostlyUnused(r.object_size, used[r.chunk_id]);
  });
  std::ranges::sort(records, {}, &meta::ChunkRecord::sequence);
  return records;
}

}  // namespace

CompactionPlan PlanCompaction(const Layout& layout, InodeId inode, Records records, uint64_t inline_max,
                              bool asked_for) {
  const ChunkLoad load = LoadOf(0, records);
  std::vector<Records> merged;
  Records others;
  uint64_t bytes = 0;  // of the last of `merged`
  for (Records& group : ByBlocks(layout, std::move(records))) {
    Merge merge = MergeOf(layout, std::move(group));
    if (!IsWorthIt(merge, TooManyRecords(load), asked_for)) {
      std::ranges::move(merge.records, std::back_inserter(others));
      continue;
    }
    // Blocks with little in them share an object.
    if (merged.empty() || bytes + VisibleBytes(merge) > layout.block_size) {
      merged.emplace_back();
      bytes = 0;
    }
    bytes += VisibleBytes(merge);
    std::ranges::move(merge.records, std::back_inserter(merged.back()));
  }
  CompactionPlan plan{.moves = WorthMoving(inode, std::move(others), load.inline_bytes > inline_max)};
  for (Records& group : merged) plan.merges.push_back(MergeOf(layout, std::move(group)));
  return plan;
}

}  // namespace curvefs::data
