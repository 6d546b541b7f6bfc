// Wall-clock timestamps for files and monotonic time for intervals. Both come from a Clock, so that tests can
// control time.
#pragma once

#include <chrono>
#include <compare>
#include <cstdint>

namespace curvefs {

// Nanoseconds since 1970-01-01T00:00:00Z, negative for earlier times. The range is the years 1678 to 2262.
struct Timestamp {
  int64_t ns = 0;
  friend constexpr auto operator<=>(Timestamp, Timestamp) = default;

  // Converts from the fields of a struct timespec (0 <= nsec < 1e9). Clamps a time that is out of range.
  static Timestamp From(int64_t sec, int64_t nsec);
  int64_t sec() const { return ns / 1'000'000'000 - (ns % 1'000'000'000 < 0 ? 1 : 0); }
  int64_t nsec() const {
    int64_t r = ns % 1'000'000'000;
    return r < 0 ? r + 1'000'000'000 : r;
  }
};

using Duration = std::chrono::nanoseconds;
using SteadyTime = std::chrono::time_point<std::chrono::steady_clock, Duration>;

// Thread-safe.
class Clock {
 public:
  virtual ~Clock() = default;
  virtual Timestamp Wall() const = 0;
  virtual SteadyTime Steady() const = 0;
  // Reports a timestamp that the kernel assigned to a file, so that Wall() never returns an earlier time
  // afterwards. A timestamp more than a few clock ticks from the present is ignored.
  virtual void ObserveKernelTime(Timestamp) const {}

  // Returns the operating system's clock.
  static Clock& System();
};

// Blocks the calling thread for `time`.
void SleepFor(Duration time);

}  // namespace curvefs
