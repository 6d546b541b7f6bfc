// Decides which records of a chunk are worth rewriting. Does no I/O. See docs/design/data.md.
#pragma once

#include <cstdint>
#include <vector>

#include "client/data/extents.h"
#include "client/data/object_plan.h"
#include "common/base/layout.h"

namespace curvefs::data {

// A set of records that no other record overlaps, and the new objects for their visible data.
struct Merge {
  std::vector<meta::ChunkRecord> records;  // Ordered by sequence number.
  std::vector<Piece> pieces;               // The result of Resolve(records).
  std::vector<PlannedObject> objects;
};

struct CompactionPlan {
  // The merges are independent. Each has at most one block of data, unless a record spans several blocks.
  std::vector<Merge> merges;
  // Records that are copied to new objects without merging: inline records, and the last users of mostly
  // unused objects. Each list fills one object and is ordered by sequence number.
  std::vector<std::vector<meta::ChunkRecord>> moves;
};

// How much a compaction rewrites. Each goal includes the ones before it.
enum class CompactionGoal {
  kSpace,       // Mostly unused objects and inline data. Used while the chunk is still being written.
  kFewRecords,  // Blocks that consist of many records.
  kManual,      // Everything that saves a record or an object. Used when the user requests a compaction.
  kNoForeign,   // Also copies all foreign data into the data store.
};

// `records` are all records of one chunk, ordered by sequence number. There must be at least one. Without
// `read_foreign`, the plan needs no foreign data.
CompactionPlan PlanCompaction(const Layout& layout, InodeId inode, std::vector<meta::ChunkRecord> records,
                              uint64_t inline_max, CompactionGoal goal, bool read_foreign = true);

}  // namespace curvefs::data
