// Tuning of the C library's memory allocator.
#pragma once

namespace curvefs {

// Makes malloc retain up to 32 MiB of freed memory per arena instead of returning it to the kernel. Without
// this, writing and syncing a 100 KiB file costs about 25 page faults. Does nothing if the environment tunes
// the allocator (MALLOC_TRIM_THRESHOLD_ and others; see mallopt(3)). Call it before starting threads.
void RetainFreedMemory();

}  // namespace curvefs
