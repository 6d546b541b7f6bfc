#include "common/base/memory.h"

#include <malloc.h>

#include <cstdlib>
#include <initializer_list>

#include "common/base/buffer.h"

namespace curvefs {

void RetainFreedMemory() {
#ifdef __GLIBC__
  for (const char* own : {"MALLOC_TRIM_THRESHOLD_", "MALLOC_MMAP_THRESHOLD_", "MALLOC_TOP_PAD_"})
    if (std::getenv(own) != nullptr) return;
  ::mallopt(M_TRIM_THRESHOLD, 32 << 20);
  ::mallopt(M_MMAP_THRESHOLD, 1 << 20);  // Larger allocations return to the kernel when freed.
  ::mallopt(M_TOP_PAD, 1 << 20);
  // Fast bins are consolidated all at once, which can stall a thread for hundreds of milliseconds.
  ::mallopt(M_MXFAST, 0);
#endif
}

void ReleaseFreeMemory() {
  Buffer::ClearPools();
#ifdef __GLIBC__
  ::malloc_trim(0);
#endif
}

MemoryTrimmer::MemoryTrimmer()
    : task_(std::chrono::seconds(15), [this] {
        ReleaseFreeMemory();
        task_.Schedule();
      }) {
  task_.Schedule();
}

}  // namespace curvefs
