// Implements `curvefs bench`, a short benchmark that uses a mount through ordinary system calls.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"

namespace curvefs::tools {

struct BenchOptions {
  Duration time = std::chrono::seconds(60);  // The approximate upper limit for all steps together.
  uint32_t threads = 4;
  // Called with the name and the index of each step, and the number of steps. May be null.
  std::function<void(const std::string& name, size_t index, size_t steps)> on_step;
  std::function<bool()> cancelled;  // Called from any thread. May be null.
};

struct BenchRow {
  std::string name;
  uint64_t operations = 0, bytes = 0;
  Duration elapsed{};  // Includes the final sync of a step that modifies the file system.
};

// Works in a new subdirectory of `dir`, and removes that even after an error or a cancellation, which gives
// kInterrupted. Uses at most a quarter of the free space.
Result<std::vector<BenchRow>> RunBenchmark(const std::string& dir, const BenchOptions& options);

}  // namespace curvefs::tools
