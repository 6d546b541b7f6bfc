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

// What is worth rewriting; each also what those before it are.
enum class CompactionGoal {
  kSpace,       // objects that are mostly unused, and inline bytes: for a chunk that is still being written
  kFewRecords,  // blocks in many pieces
  kAskedFor,    // any record or object that can be saved
};

// `records`: all of one chunk, by sequence; not none.
CompactionPlan PlanCompaction(const Layout& layout, InodeId inode, std::vector<meta::ChunkRecord> records,
                              uint64_t inline_max, CompactionGoal aim);

}  // namespace curvefs::data
