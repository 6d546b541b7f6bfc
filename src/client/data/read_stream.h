// ReadStream detects the access pattern of one file's readers and decides what to read ahead. See
// docs/design/data.md.
//
// Consecutive reads form a "run". Readers at different offsets have separate runs. A run is expected to be as
// long as the previous one. Read-ahead starts only when it exceeds that length, and the window grows with the
// excess, so scattered reads of a few megabytes fetch little extra data. Runs that start at equal distances
// are recognized as strides. A file of which scattered long runs have read a good part is being *loaded*, as
// the tensors of a model are. The data after each run is then needed sooner or later.
//
// Thread-safe. Does no I/O.
#pragma once

#include <atomic>
#include <cstdint>
#include <vector>

#include "client/data/dirty_map.h"
#include "common/base/mutex.h"

namespace curvefs::data {

// Tracks, across files, whether applications read whole files or only their first bytes. Thread-safe;
// concurrent updates may be lost.
class AccessPattern {
 public:
  enum class Kind { kUnknown, kHeadsOnly, kWholeFiles };
  // Records a read and returns the pattern before it. A read that reaches the offset `through` counts as
  // reading the whole file.
  Kind RecordRead(Range read, uint64_t through);

 private:
  std::atomic<int> score_{0};
};

class ReadStream {
 public:
  using Pattern = AccessPattern::Kind;
  struct Limits {
    uint64_t block_bytes = 0;
    uint64_t ahead_bytes = 0;   // The largest read-ahead window of one run.
    uint64_t shared_bytes = 0;  // The read-ahead of all files together, divided among the runs by throughput.
    uint64_t acceleration = 1;  // Multiplies the window of a run that is expected to read the whole file.
    uint64_t loading_bytes = UINT64_MAX;  // The file is being loaded once long runs have read this much.
  };
  struct Advice {
    bool whole_objects = false;  // The objects under this read should be fetched completely.
    std::vector<Range> fetch;    // The ranges to prefetch. They may extend beyond the end of the file.
  };

  // Records a read and returns what to fetch. `all_bytes` is the number of bytes read from all files before
  // it.
  Advice RecordRead(Range read, uint64_t all_bytes, Pattern pattern, const Limits& limits);
  // Reports that the advice from `offset` on was not followed, so that RecordRead repeats it.
  void RetryPrefetchFrom(uint64_t offset);

  std::atomic<bool> foreign = false;  // The read-ahead has found a foreign extent.

 private:
  struct Run {
    Range read;
    uint64_t bytes = 0, largest = 0;  // The total size of its reads, and the size of the largest.
    uint64_t expected = 0;            // Its expected length in bytes.
    uint64_t requests = 1;            // The reads that extended it.
    uint64_t fetched_to = 0;
    uint64_t last_read = 0;  // The value of reads_ at its last read.
    uint64_t recent_bytes = 0,
             all_before = 0;  // Its recent bytes, and `all_bytes` at the start of that period.
    bool whole_objects = false;
  };
  Advice BeginRun(Range read, uint64_t all_bytes, Pattern pattern, const Limits& limits)
      CURVEFS_REQUIRES(mu_);
  static uint64_t ShareOf(Run& run, uint64_t all_bytes, const Limits& limits);

  Mutex mu_;                                             // A leaf in the lock order.
  std::vector<Run> runs_ CURVEFS_GUARDED_BY(mu_);        // Most recently used last.
  uint64_t long_run_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;  // Of the runs of at least half a block.
  uint64_t reads_ CURVEFS_GUARDED_BY(mu_) = 0;
  int64_t stride_ CURVEFS_GUARDED_BY(mu_) = 0;    // The distance between the starts of the last two runs.
  uint32_t strides_ CURVEFS_GUARDED_BY(mu_) = 0;  // How many times in a row that distance has repeated.
};

}  // namespace curvefs::data
