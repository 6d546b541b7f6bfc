// The thresholds at which a chunk is compacted.
#pragma once

#include <cstdint>

#include "client/data/chunk_index.h"
#include "meta/model/extents.h"

namespace curvefs::data {

using meta::Piece;
using meta::Resolve;

// At these limits a chunk is compacted even while it is being written.
inline constexpr uint64_t kInlineLimitPerChunk = 1 << 20;
inline constexpr uint32_t kRecordLimitPerChunk = 4096;

meta::ChunkState LoadOf(uint32_t chunk_index, const std::vector<meta::ChunkRecord>& records);

// Returns true if the chunk has many records relative to its data.
bool TooManyRecords(const meta::ChunkState& load);

// Returns true if the chunk has reached one of the limits above. `left` is the number of records that its
// last compaction could not remove; it raises the record limit.
bool ShouldCompactNow(const meta::ChunkState& load, uint64_t inline_max, uint32_t left = 0);
// Returns true if the chunk should be compacted once writes to it have paused: it has many records, partly
// overwritten objects, or staged data. Waiting for the pause avoids rewriting a file under random writes
// continuously.
bool ShouldCompactWhenIdle(const meta::ChunkState& load, uint64_t inline_max);

}  // namespace curvefs::data
