// An LD_PRELOAD library that adds E2E_CLOCK_ERROR seconds to the wall clock. libfaketime would deadlock with
// jemalloc while they initialize each other.
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include <cstdlib>

extern "C" int clock_gettime(clockid_t clock, timespec* now) noexcept {
  const long result = syscall(SYS_clock_gettime, clock, now);
  if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) {
    if (const char* error = std::getenv("E2E_CLOCK_ERROR")) now->tv_sec += std::atol(error);
  }
  return static_cast<int>(result);
}
