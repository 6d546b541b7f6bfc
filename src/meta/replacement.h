// How the records that a compaction has made take the place of those that it read, in a chunk that may have
// changed since (docs/adr/0029-compaction-by-blocks.md). Pure.
#pragma once

#include <cstdint>
#include <vector>

#include "base/status.h"
#include "meta/records.h"

namespace curvefs::meta {

struct Replacement {
  struct Added {
    ChunkRecord record;         // with a sequence that is free once `removed` are gone
    uint64_t from = 0, to = 0;  // the bytes of the file for which it is still needed; perhaps none
  };
  std::vector<ChunkRecord> removed;  // as they are now
  std::vector<Added> added;          // one for each of `after`
};

// `now` are all records of a chunk, `before` some of them as they were read earlier; all well-formed, and
// ordered by sequence. `after` hold the same content as `before`, in one of two ways:
//  - moved: one for one, in the same ranges. Each takes the place of what is left of its predecessor.
//  - merged: they do not overlap one another. Then `before` must be all older records in their ranges, and
//    what these have lost since must have been overwritten, not cut off.
// The chunk reads the same afterwards. kBusy: it would not, or nothing of `before` is left. kInvalid: order.
Result<Replacement> PlanReplacement(const std::vector<ChunkRecord>& now,
                                    const std::vector<ChunkRecord>& before,
                                    const std::vector<ChunkRecord>& after);

}  // namespace curvefs::meta
