// Which records of a chunk are worth rewriting (docs/adr/0029-compaction-by-blocks.md). Pure.
#pragma once

#include <cstdint>
#include <vector>

#include "base/layout.h"
#include "data/extents.h"
#include "data/plan.h"

namespace curvefs::data {

// Records that no others overlap, and the objects that are to hold what they show.
struct Merge {
  std::vector<meta::ChunkRecord> records;  // by sequence
  std::vector<Piece> pieces;               // as of Resolve
  std::vector<PlannedObject> objects;
};

struct CompactionPlan {
  // Independent of one another. Each is at most a block of data, unless records join several blocks.
  std::vector<Merge> merges;
  // Of the others, those that go to a new object as they are: inline ones, and the last users of an object.
  // By sequence; each list is for one object.
  std::vector<std::vector<meta::ChunkRecord>> moves;
};

// `records`: all of one chunk, by sequence; not none. `asked_for`: any record that can be saved is worth it.
CompactionPlan PlanCompaction(const Layout& layout, InodeId inode, std::vector<meta::ChunkRecord> records,
                              uint64_t inline_max, bool asked_for);

}  // namespace curvefs::data
