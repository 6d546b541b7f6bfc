#include "client/data/extents.h"

#include <algorithm>

namespace curvefs::data {

meta::ChunkState LoadOf(uint32_t chunk_index, const std::vector<meta::ChunkRecord>& records) {
  meta::ChunkState load{.chunk_index = chunk_index, .records = static_cast<uint32_t>(records.size())};
  for (const auto& r : records) {
    load.live_bytes += r.len;
    load.inline_bytes += r.inline_data.size();
  }
  return load;
}

// The latency of a read grows with the number of records, and the cost of a compaction with the live bytes.
// One record per 64 KiB is acceptable, up to a thousand.
bool TooManyRecords(const meta::ChunkState& load) {
  return load.records > std::min<uint64_t>(1000, 20 + load.live_bytes / (64 << 10));
}

bool ShouldCompactNow(const meta::ChunkState& load, uint64_t inline_max, uint32_t left) {
  return load.records > std::max(kRecordLimitPerChunk, left + left / 4) ||
         load.inline_bytes >= std::max(kInlineLimitPerChunk, inline_max + 1);
}

bool ShouldCompactWhenIdle(const meta::ChunkState& load, uint64_t inline_max) {
  return TooManyRecords(load) || load.inline_bytes > inline_max || (load.overwritten && load.records > 1);
}

}  // namespace curvefs::data
