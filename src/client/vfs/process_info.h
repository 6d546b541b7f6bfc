// Facts about the process that made a request, from /proc.
#pragma once

#include <cstdint>
#include <optional>

#include "client/vfs/vfs.h"
#include "meta/model/records.h"

namespace curvefs::vfs {

// Returns the caller with the uid and gid that the kernel has withheld because of ID-mapped mounts. They are
// the process's own, without any mapping. They remain kUnknownId for a kernel thread, and for a process that
// is invisible or in another user namespace. Reads /proc only if the uid is unknown.
Caller Identify(Caller caller);

// Bit numbers from capabilities(7).
enum class Capability : uint8_t { kChown = 0, kFowner = 3 };
// Returns whether the caller is root, owns the file, or has the capability `instead`.
bool MayActAsOwner(const Caller& caller, const meta::Inode& inode, Capability instead);
// Returns whether the caller is root, or has `gid` as its primary or a supplementary group.
bool InGroup(const Caller& caller, uint32_t gid);

// Returns whether the caller waits in a system call that creates a path whose last component is `name`.
// Returns false if that cannot be determined, as without the permission to trace the caller, or before
// Linux 5.7.
bool IsCreatingName(const Caller& caller, std::string_view name);

// Returns true unless the caller is known to be in the PID namespace of this process.
bool IsInContainer(const Caller& caller);

// Returns CLOCK_BOOTTIME in nanoseconds.
int64_t BootTimeNs();
struct ProcessStart {
  uint32_t pid = 0;
  int64_t boot_time_ns = 0;  // Rounded down to a clock tick.
};
// Returns the process to which a thread belongs, or nullopt if the thread is not visible.
std::optional<ProcessStart> StartOfProcess(uint32_t tid);

}  // namespace curvefs::vfs
