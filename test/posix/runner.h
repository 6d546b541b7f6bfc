// The interface between the harness and main.cc.
#pragma once

#include <atomic>
#include <string>

namespace posix {

// Lives in memory that is shared by all processes of a run.
struct Counters {
  std::atomic<long> passed{0}, failed{0}, skipped{0};
};
Counters& SharedCounters();
void SetCurrentTest(const char* name);
void Failure(const char* file, int line, const std::string& what);

}  // namespace posix
