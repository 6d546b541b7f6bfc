#include "data/extents.h"

#include <algorithm>

namespace curvefs::data {

ChunkLoad LoadOf(uint32_t chunk_index, const std::vector<meta::ChunkRecord>& records) {
  ChunkLoad load{.chunk_index = chunk_index, .records = static_cast<uint32_t>(records.size())};
  for (const auto& r : records) {
    load.live_bytes += r.len;
    load.inline_bytes += r.inline_data.size();
  }
  return load;
}

// A read of a chunk looks at all its records, so their number is its latency; what rewriting costs is the
// live bytes. One record in 64 KiB is good enough, and beyond a thousand it is too many however much they
// hold.
bool TooManyRecords(const ChunkLoad& load) {
  return load.records > std::min<uint64_t>(1000, 20 + load.live_bytes / (64 << 10));
}

bool WorthCompacting(const ChunkLoad& load, uint64_t inline_max, uint32_t left) {
  return load.records > std::max(kRecordLimitPerChunk, left + left / 4) ||
         load.inline_bytes >= std::max(kInlineLimitPerChunk, inline_max + 1);
}

bool WorthTidying(const ChunkLoad& load, uint64_t inline_max) {
  return TooManyRecords(load) || load.inline_bytes > inline_max || (load.overwritten && load.records > 1);
}

}  // namespace curvefs::data
