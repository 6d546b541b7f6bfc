// Keeps descriptors away from child processes, on Linux 4.18 and glibc 2.28 or later. Thread-safe.
#pragma once

#include <spawn.h>

namespace curvefs {

// Makes posix_spawn close all descriptors above standard error. Call it after adding the other actions.
void CloseOtherDescriptorsOnSpawn(posix_spawn_file_actions_t* actions);

// Gives the calling thread a descriptor table of its own, which has only `a` and `b`. Each may be -1. Best
// effort. Async-signal-safe.
void UnshareDescriptorsExcept(int a, int b);

}  // namespace curvefs
