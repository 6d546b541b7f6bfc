// Tuning of the C library's memory allocator.
#pragma once

#include "common/base/deferred_task.h"

namespace curvefs {

// Makes malloc retain up to 32 MiB of freed memory per arena instead of returning it to the kernel. Without
// this, writing and syncing a 100 KiB file costs about 25 page faults. Does nothing if the environment tunes
// the allocator (MALLOC_TRIM_THRESHOLD_ and others; see mallopt(3)). Call it before starting threads.
void RetainFreedMemory();

// Returns the pooled buffers and the free pages of malloc to the kernel, except those at the top of a
// thread arena. Thread-safe.
void ReleaseFreeMemory();

// Calls ReleaseFreeMemory periodically in the background. malloc itself releases only the top of each
// arena, so a process would otherwise grow to the sum of the peak sizes of its arenas.
class MemoryTrimmer {
 public:
  MemoryTrimmer();

 private:
  DeferredTask task_;
};

}  // namespace curvefs
