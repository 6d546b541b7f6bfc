// Range arithmetic on chunk records: which record supplies which bytes of a file.
#pragma once

#include <cstdint>
#include <optional>
#include <utility>
#include <vector>

#include "meta/model/records.h"

namespace curvefs::meta {

// A run of bytes of a file that comes from a single record, or a hole.
struct Piece {
  uint64_t offset = 0;
  uint64_t len = 0;
  int record = -1;  // An index into the records, or -1 for a hole.
  uint64_t end() const { return offset + len; }
  friend bool operator==(const Piece&, const Piece&) = default;
};

// Splits [offset, offset + len) into consecutive pieces. Where records overlap, the one with the highest
// sequence wins. `records` may span several chunks, but those of each chunk must be ordered by sequence.
// Records of zeros become holes, and adjacent holes are merged.
std::vector<Piece> Resolve(const std::vector<ChunkRecord>& records, uint64_t offset, uint64_t len);

// Half-open byte ranges that are sorted and neither overlap nor touch.
using Ranges = std::vector<std::pair<uint64_t, uint64_t>>;
// Returns the bytes that the records cover.
Ranges Union(const std::vector<const ChunkRecord*>& records);

// Returns whether [from, to) intersects `ranges`.
bool Overlaps(uint64_t from, uint64_t to, const Ranges& ranges);

// Trims the bytes that `covered` hides from both ends of [from, to). Covered bytes in the middle are ignored.
// The result is empty if the whole range is covered.
std::pair<uint64_t, uint64_t> Uncovered(uint64_t from, uint64_t to, const Ranges& covered);

// Merges the records of two adjacent ranges that meet at offset `at` and were fetched separately, and orders
// them by sequence. Returns nullopt if the records that span `at` differ, which means that the file changed
// between the fetches.
std::optional<std::vector<ChunkRecord>> Join(std::vector<ChunkRecord> left, std::vector<ChunkRecord> right,
                                             uint64_t at);

// Returns the part of `record` for the file bytes [from, to), which must lie within it. If the checksum of
// inline data was wrong, it stays wrong, so that corruption is not hidden.
ChunkRecord SliceRecord(ChunkRecord record, uint64_t from, uint64_t to);

}  // namespace curvefs::meta
