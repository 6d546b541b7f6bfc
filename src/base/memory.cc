#include "base/memory.h"

#include <malloc.h>

#include <cstdlib>
#include <initializer_list>

namespace curvefs {

void KeepFreedMemory() {
#ifdef __GLIBC__
  for (const char* own : {"MALLOC_TRIM_THRESHOLD_", "MALLOC_MMAP_THRESHOLD_", "MALLOC_TOP_PAD_"})
    if (std::getenv(own) != nullptr) return;
  ::mallopt(M_TRIM_THRESHOLD, 32 << 20);
  ::mallopt(M_MMAP_THRESHOLD, 1 << 20);  // larger ones, whole blocks, go back at once
  ::mallopt(M_TOP_PAD, 1 << 20);
  ::mallopt(M_MXFAST,
            0);  // else many small blocks that were freed are merged all at once, for tenths of a second
#endif
}

}  // namespace curvefs
