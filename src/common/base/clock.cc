#include "common/base/clock.h"

#include <time.h>

#include <atomic>
#include <limits>
#include <thread>

namespace curvefs {
namespace {

// Uses the coarse clock, as the kernel does for files in its write-back cache, so that timestamps from both
// sources are ordered consistently. Since Linux 6.13 the kernel's file timestamps can be up to one tick ahead
// of the coarse clock (Documentation/filesystems/multigrain-ts.rst). User space cannot query that offset, so
// ObserveKernelTime() learns it from the timestamps that the kernel sends.
class SystemClock final : public Clock {
  static constexpr int64_t kMaxLeadNs = 20'000'000;  // Nanoseconds. The longest kernel tick is 10 ms.
  mutable std::atomic<int64_t> lower_bound_ns_{std::numeric_limits<int64_t>::min()};

  static Timestamp Coarse() {
    timespec t;
    clock_gettime(CLOCK_REALTIME_COARSE, &t);
    return Timestamp::From(t.tv_sec, t.tv_nsec);
  }
  // Follows the system clock if it is set back by more than kMaxLeadNs.
  Timestamp Wall() const override {
    const int64_t now = Coarse().ns, least = lower_bound_ns_.load(std::memory_order_relaxed);
    return {least > now && least - now <= kMaxLeadNs ? least : now};
  }
  SteadyTime Steady() const override { return SteadyTime(std::chrono::steady_clock::now()); }
  void ObserveKernelTime(Timestamp time) const override {
    const int64_t now = Coarse().ns;
    if (time.ns <= now || time.ns - now > kMaxLeadNs) return;
    // A lower bound that is too far ahead dates from before the clock was set back, so it is replaced.
    for (int64_t least = lower_bound_ns_.load(std::memory_order_relaxed);
         (least < time.ns || least - now > kMaxLeadNs) &&
         !lower_bound_ns_.compare_exchange_weak(least, time.ns, std::memory_order_relaxed);) {
    }
  }
};

}  // namespace

Timestamp Timestamp::From(int64_t sec, int64_t nsec) {
  int64_t ns;
  if (__builtin_mul_overflow(sec, int64_t{1'000'000'000}, &ns) || __builtin_add_overflow(ns, nsec, &ns)) {
    return {sec < 0 ? std::numeric_limits<int64_t>::min() : std::numeric_limits<int64_t>::max()};
  }
  return {ns};
}

Clock& Clock::System() {
  static SystemClock& clock = *new SystemClock;  // Never destroyed, because threads use it during exit.
  return clock;
}

void SleepFor(Duration time) {
  std::this_thread::sleep_for(time);
}

}  // namespace curvefs
