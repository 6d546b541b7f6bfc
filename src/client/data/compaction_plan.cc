#include "client/data/compaction_plan.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

namespace curvefs::data {
namespace {

using Records = std::vector<meta::ChunkRecord>;

constexpr uint64_t kMinUnusedBytes =
    64 << 10;  // The least number of unused bytes that justifies rewriting an object.
constexpr uint64_t kBytesPerSavedRecord =
    96 << 10;  // The bytes that background compaction may rewrite to save one record.

bool IsMostlyUnused(uint64_t bytes, uint64_t used) {
  return used + std::max(used, kMinUnusedBytes) <= bytes;
}

// Groups the records by block. A record that spans blocks joins their groups.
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

// Merging scattered runs may gain little, so a background merge must remove at least half of the records.
bool ShouldMerge(const Merge& merge, bool crowded, bool manual) {
  const uint64_t visible = VisibleBytes(merge), before = merge.records.size();
  uint64_t stored = 0, after = 0;
  std::set<ObjectId> objects;
  for (const auto& r : merge.records) {
    if (!r.in_object()) continue;
    stored += r.len;
    objects.insert(r.object_id);
  }
  for (const auto& object : merge.objects) after += object.parts.size();
  if (IsMostlyUnused(stored, visible)) return true;
  return manual ? after < before || merge.objects.size() < objects.size()
                : crowded && after * 2 <= before && (before - after) * kBytesPerSavedRecord >= visible;
}

// Selects the inline records, if `inline_ones`, and the records that are the last users of mostly unused
// objects. An object that is named after another file is either a pack or was shared by a copy. A record at
// its start is assumed to come from a copy. If `packs` is true, other records in such objects are left to the
// Repacker.
Records SelectRecordsToMove(InodeId inode, Records records, bool inline_ones, bool packs) {
  std::map<ObjectId, uint64_t> used;
  for (const auto& r : records) used[r.object_id] += r.len;
  std::erase_if(records, [&](const auto& r) {
    if (r.is_inline()) return !inline_ones;
    const bool packed = packs && r.object_inode != inode && r.object_offset > 0;
    return !r.in_object() || packed || !IsMostlyUnused(r.object_size, used[r.object_id]);
  });
  std::ranges::sort(records, {}, &meta::ChunkRecord::sequence);
  return records;
}

// Returns the list that takes `more` bytes: the last one if its size, *bytes, stays within a block, and
// otherwise a new one.
Records& AddTo(std::vector<Records>* lists, uint64_t* bytes, uint64_t more, const Layout& layout) {
  if (lists->empty() || *bytes + more > layout.block_size) {
    lists->emplace_back();
    *bytes = 0;
  }
  *bytes += more;
  return lists->back();
}

}  // namespace

CompactionPlan PlanCompaction(const Layout& layout, InodeId inode, Records records, uint64_t inline_max,
                              CompactionGoal goal, bool read_foreign) {
  const meta::ChunkState load = LoadOf(0, records);
  const bool crowded = goal != CompactionGoal::kSpace && TooManyRecords(load),
             manual = goal >= CompactionGoal::kManual;
  const bool packs = !manual || load.live_bytes <= PackThreshold(layout);
  std::vector<Records> merged;
  Records others;
  uint64_t bytes = 0;
  for (Records& group : ByBlocks(layout, std::move(records))) {
    Merge merge = MergeOf(layout, std::move(group));
    // Inline data is part of the request that replaces it, so large amounts are moved one block at a time
    // instead.
    const uint64_t inline_bytes = LoadOf(0, merge.records).inline_bytes;
    const bool foreign = std::ranges::any_of(merge.records, &meta::ChunkRecord::is_foreign);
    const bool wanted =
        (foreign && goal == CompactionGoal::kNoForeign) || ShouldMerge(merge, crowded, manual);
    if (inline_bytes > 2 * kBlockSize || !wanted || (foreign && !read_foreign)) {
      std::ranges::move(merge.records, std::back_inserter(others));
      continue;
    }
    // Blocks with little data share an object.
    std::ranges::move(
        merge.records,
        std::back_inserter(AddTo(&merged, &bytes, std::max(VisibleBytes(merge), inline_bytes), layout)));
  }
  CompactionPlan plan;
  for (auto& r : SelectRecordsToMove(inode, std::move(others), load.inline_bytes > inline_max, packs)) {
    AddTo(&plan.moves, &bytes, r.len, layout).push_back(std::move(r));
  }
  for (Records& group : merged) plan.merges.push_back(MergeOf(layout, std::move(group)));
  return plan;
}

}  // namespace curvefs::data
