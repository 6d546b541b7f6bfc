// Tells the sanitizers about the simulated threads. In other builds, all of this does nothing.
//
// ThreadSanitizer sees each task as a thread, and a switch orders nothing. It therefore reports two accesses
// that production code does not synchronize, although they never run at the same time.
#pragma once

#include <cstddef>

#ifdef CURVEFS_TSAN
#include <sanitizer/tsan_interface.h>

extern "C" void __tsan_ignore_thread_begin();  // NOLINT
extern "C" void __tsan_ignore_thread_end();    // NOLINT
extern "C" void AnnotateBenignRaceSized(const char* file, int line, const volatile void* start, size_t size,
                                        const char* name);
#define SIM_IF_TSAN(...) __VA_ARGS__
#else
#define SIM_IF_TSAN(...)
#endif

#ifdef CURVEFS_ASAN
#include <sanitizer/common_interface_defs.h>
#define SIM_IF_ASAN(...) __VA_ARGS__
#else
#define SIM_IF_ASAN(...)
#endif

namespace curvefs::sim::os {

// While this exists, ThreadSanitizer ignores the memory accesses of the calling thread. Simulator code needs
// one where it modifies shared state on a thread of production code. The processes of the first machine
// belong to the test, and are always ignored.
class IgnoreRaces {
 public:
  IgnoreRaces() { SIM_IF_TSAN(__tsan_ignore_thread_begin()); }
  IgnoreRaces(const IgnoreRaces&) = delete;
  ~IgnoreRaces() { SIM_IF_TSAN(__tsan_ignore_thread_end()); }
};

// What a thread did before HappensBefore(key) is ordered before what follows a later HappensAfter(key).
inline void HappensBefore([[maybe_unused]] void* key) {
  SIM_IF_TSAN(__tsan_release(key));
}
inline void HappensAfter([[maybe_unused]] void* key) {
  SIM_IF_TSAN(__tsan_acquire(key));
}

}  // namespace curvefs::sim::os
