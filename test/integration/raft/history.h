// A linearizability checker for histories of register reads and writes.
//
// Every write stores a unique value, which allows an exact check in O(n log n) (Gibbons and Korach, "Testing
// Shared Memories", 1997). The operations on one value define a zone between their earliest end and their
// latest start. If that end precedes that start, it is a forward zone, during which the register must hold
// the value. Otherwise it is a backward zone. A history is linearizable if no two forward zones overlap and
// no backward zone lies inside a forward zone.
#pragma once

#include <cstdint>
#include <limits>
#include <string>
#include <vector>

namespace curvefs::sim {

struct Operation {
  static constexpr uint64_t kNever = std::numeric_limits<uint64_t>::max();
  uint64_t key = 0;
  bool write = false;
  uint64_t value = 0;     // The value written or read. 0 is the initial value.
  uint64_t begin = 0;     // In any unit of time.
  uint64_t end = kNever;  // kNever for a write whose result is unknown.
  uint64_t id = 0;        // Identifies the operation in a violation.
};

// Returns a description of a violation, or "" if the history is linearizable.
std::string FindViolation(const std::vector<Operation>& history);

}  // namespace curvefs::sim
