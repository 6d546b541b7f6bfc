// What an import and an export have in common: parallel work that stops at the first error, counters, and
// reports to the sender of the command.
#pragma once

#include <functional>
#include <map>
#include <string>

#include "client/control/control_server.h"
#include "client/data/parallel_loop.h"
#include "common/base/cancellation.h"

namespace curvefs::fs {

// Thread-safe, but the thread that creates it must destroy it. Blocking calls of that thread and of ForEach
// are cancelled once the sender has disconnected or a part has failed.
class Transfer {
 public:
  // `counters` start at 0. With `verbose`, the sender also learns each regular change.
  Transfer(ControlProgress& progress, std::initializer_list<const char*> counters, bool verbose);

  // Runs part(0) to part(n - 1) in parallel, and returns status(). Calls may nest.
  Status ForEach(size_t n, const std::function<Status(size_t)>& part);
  Status status() const;

  // Periodically sends the counters as a progress line.
  void Count(const char* counter, uint64_t n = 1);
  // These count a path, and send the fields "event", "path" (in base64) and "detail".
  void NoteChange(const char* counter, const std::string& path);
  void Report(const char* counter, const std::string& path, const std::string& detail);
  ControlFields counters() const;

 private:
  ControlProgress& progress_;
  const bool verbose_;
  mutable Mutex mu_;  // Also serializes the reports.
  std::map<std::string, uint64_t> counters_ CURVEFS_GUARDED_BY(mu_);
  Status failure_ CURVEFS_GUARDED_BY(mu_);
  const CancellationScope scope_{[this] { return !status().ok(); }};
  data::ParallelLoop workers_{15};
};

}  // namespace curvefs::fs
