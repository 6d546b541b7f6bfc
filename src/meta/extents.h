// Which record of a file holds which bytes.
#pragma once

#include <cstdint>
#include <optional>
#include <utility>
#include <vector>

#include "meta/records.h"

namespace curvefs::meta {

// A run of bytes of a file and where they come from.
struct Piece {
  uint64_t offset = 0;
  uint64_t len = 0;
  int record = -1;  // index into the records; -1: a hole
  uint64_t end() const { return offset + len; }
  friend bool operator==(const Piece&, const Piece&) = default;
};

// What [offset, offset + len) of a file reads as: consecutive pieces, holes included, where records overlap
// the one with the highest sequence. Records of several chunks may be given, those of one chunk in the order
// of their sequences. Zero records come out as holes. Neighbouring holes are one piece.
std::vector<Piece> Resolve(const std::vector<ChunkRecord>& records, uint64_t offset, uint64_t len);

// Half-open, sorted, disjoint, not touching.
using Ranges = std::vector<std::pair<uint64_t, uint64_t>>;
Ranges Union(const std::vector<const ChunkRecord*>& records);

bool Overlaps(uint64_t from, uint64_t to, const Ranges& ranges);

// What remains to be seen of [from, to) once `covered` lies over it, if that is one piece; otherwise all of
// it. Empty: nothing.
std::pair<uint64_t, uint64_t> Uncovered(uint64_t from, uint64_t to, const Ranges& covered);

// The records of two ranges that meet at `at`, listed one after the other, as if of both at once: each
// chunk's by sequence. None: those that lie in both have changed in between.
std::optional<std::vector<ChunkRecord>> Join(std::vector<ChunkRecord> left, std::vector<ChunkRecord> right,
                                             uint64_t at);

// The record cut down to the bytes [from, to) of the file, which lie within it. A wrong checksum stays wrong.
ChunkRecord PartOf(ChunkRecord record, uint64_t from, uint64_t to);

}  // namespace curvefs::meta
