// RunHistory: the starts of a metaserver process ("runs") that its directory has seen, and how far each run
// wrote the Raft log. A log position that the history does not contain proves that the directory was rolled
// back. A value type without I/O; the text format is in docs/reference/formats.md.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"

namespace curvefs::metaserver {

class RunHistory {
 public:
  static constexpr size_t kMaxRuns = 1000;  // older runs are forgotten

  // Returns kCorrupt if `text` is not the output of Format().
  static Result<RunHistory> Parse(std::string_view text);
  std::string Format() const;

  // The id of the latest run; 0 if there is none.
  uint64_t current_run() const { return runs_.empty() ? 0 : runs_.back().id; }
  // Ends the current run at `durable_seq` and begins run `id`. Requires id > current_run().
  void BeginRun(uint64_t id, uint64_t durable_seq);
  // Forgets all runs before the current one. Contains() is true for all their positions afterwards.
  void ForgetEarlierRuns();
  // Whether this directory holds everything that run `run` had written at `seq`. `durable_seq` is the present
  // end of the log. True for run 0, which means that no position is known.
  bool Contains(uint64_t run, uint64_t seq, uint64_t durable_seq) const;

 private:
  struct Run {
    uint64_t id = 0;
    uint64_t last_seq = 0;  // not known yet for the current run
  };
  uint64_t floor_ = 1;     // runs with a lower id are forgotten
  std::vector<Run> runs_;  // ids ascend and are >= floor_
};

}  // namespace curvefs::metaserver
