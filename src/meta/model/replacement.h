// Plans how the output of a compaction replaces its input in a chunk that may have been modified since the
// input was read. See docs/design/data.md.
#pragma once

#include <cstdint>
#include <vector>

#include "common/base/status.h"
#include "meta/model/records.h"

namespace curvefs::meta {

struct Replacement {
  struct Added {
    ChunkRecord record;         // Its sequence is unused once `removed` has been applied.
    uint64_t from = 0, to = 0;  // The file bytes for which the record is still needed. May be empty.
  };
  std::vector<ChunkRecord> removed;  // In their current form.
  std::vector<Added> added;          // One per record of `after`.
};

// `now` is the current list of a chunk's records, and `before` is the subset that the compaction read. Both
// must be well-formed and ordered by sequence. `after` holds the same data as `before`, in one of two forms:
//  - Moved: the same ranges, one for one. Each record replaces what is left of its predecessor.
//  - Merged: ranges that do not overlap. `before` must then include every older record in those ranges, and
//    any bytes that it has lost since must have been overwritten rather than truncated.
//
// Applying the plan does not change what the chunk reads as. Returns kBusy if no such plan exists or nothing
// of `before` is left, and kInvalid if `before` is not ordered.
Result<Replacement> PlanReplacement(const std::vector<ChunkRecord>& now,
                                    const std::vector<ChunkRecord>& before,
                                    const std::vector<ChunkRecord>& after);

}  // namespace curvefs::meta
