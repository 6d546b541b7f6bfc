// ReadStream: how the readers of one file go through it, and what is worth fetching before they ask.
//
// Reads that follow one another make a run; readers at different places have one each. A run is expected to
// get as long as the one before it. Only beyond that it is read ahead of, by as much as it has gone beyond:
// so who reads a few megabytes here and there fetches little else. Runs at equal distances are strides. No
// I/O. Thread-safe.
#pragma once

#include <atomic>
#include <cstdint>
#include <vector>

#include "base/mutex.h"
#include "data/dirty_map.h"

namespace curvefs::data {

// Whether the files that were begun lately were read through, or only their heads. Races lose a vote.
class AccessPattern {
 public:
  enum class Kind { kUnknown, kHeads, kThrough };
  // Who comes up to the offset `through` reads through. Returns the habit before this read.
  Kind Note(Range read, uint64_t through);

 private:
  std::atomic<int> score_{0};
};

class ReadStream {
 public:
  using Habit = AccessPattern::Kind;
  struct Limits {
    uint64_t block_bytes = 0;
    uint64_t ahead_bytes = 0;   // of one run
    uint64_t shared_bytes = 0;  // ahead of the runs of all files; shared out by how fast they are
  };
  struct Advice {
    bool whole_objects = false;  // the rest of those under this read will be wanted, too
    std::vector<Range> fetch;    // may reach beyond the file's end
  };

  // `all_bytes`: what has been read of all files before.
  Advice Note(Range read, uint64_t all_bytes, Habit habit, const Limits& limits);
  // From there on the advice could not be followed: it is given again.
  void NotFetched(uint64_t offset);

 private:
  struct Run {
    Range read;
    uint64_t bytes = 0, largest = 0;  // of its reads
    uint64_t expected = 0;            // bytes
    uint64_t requests = 1;            // that took it further
    uint64_t fetched_to = 0;
    uint64_t last_read = 0;               // of reads_
    uint64_t lately = 0, all_before = 0;  // bytes that it has read lately, and all had read before that
    bool whole_objects = false;
  };
  Advice Begin(Range read, uint64_t all_bytes, Habit habit, const Limits& limits) CURVEFS_REQUIRES(mu_);
  static uint64_t ShareOf(Run& run, uint64_t all_bytes, const Limits& limits);

  Mutex mu_;                                       // a leaf
  std::vector<Run> runs_ CURVEFS_GUARDED_BY(mu_);  // the last used last
  uint64_t reads_ CURVEFS_GUARDED_BY(mu_) = 0;
  int64_t stride_ CURVEFS_GUARDED_BY(mu_) = 0;    // between the beginnings of the last two
  uint32_t strides_ CURVEFS_GUARDED_BY(mu_) = 0;  // how often in a row it was the same
};

}  // namespace curvefs::data
