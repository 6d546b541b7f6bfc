// Divides dirty byte ranges into objects. Does no I/O.
#pragma once

#include <cstdint>
#include <vector>

#include "client/data/dirty_map.h"
#include "common/base/layout.h"

namespace curvefs::data {

// An object that will hold these ranges of a file, concatenated. All ranges are in one chunk and none crosses
// a block boundary. `bytes`, their total size, is at most one block.
struct PlannedObject {
  std::vector<Range> parts;
  uint64_t bytes = 0;
};

// Returns the size from which a range gets its own object. Smaller ranges share one.
inline uint64_t PackThreshold(const Layout& layout) {
  return layout.block_size / 4;
}

// `runs` must be sorted and must not overlap. The objects are in the same order, so committing only the first
// few leaves no gap.
std::vector<PlannedObject> PlanObjects(const Layout& layout, const std::vector<Range>& runs);

// Splits `runs` at multiples of `unit`, and into parts of at most `most` bytes.
std::vector<Range> CutAt(const std::vector<Range>& runs, uint64_t unit, uint64_t most);

}  // namespace curvefs::data
