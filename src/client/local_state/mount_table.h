// Queries about the mounts of this machine, and checks of paths against mount points. The functions read
// /proc or the file system and may block.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"

namespace curvefs::fs {

inline constexpr std::string_view kFsType = "fuse.curvefs";

struct MountEntry {
  std::string mount_point;
  std::string type;         // For example, "fuse.curvefs".
  std::string source;       // For a CurveFS mount, DIR or the cluster source.
  std::string device;       // "MAJOR:MINOR", for example "0:50".
  std::string root;         // The directory of the file system that is mounted. "/" except for bind mounts.
  std::string options;      // The options of the mount, followed by those of the superblock.
  bool propagates = false;  // The mount is a shared or slave mount (mount_namespaces(7)).
  std::string id = {};      // As mnt_id in /proc/PID/fdinfo.
};

// Parses a mountinfo file (proc(5)), preserving the order. Skips malformed lines.
std::vector<MountEntry> ParseMountInfo(std::string_view text);
// Returns the entries of /proc/self/mountinfo.
std::vector<MountEntry> CurrentMounts();

// Makes `path` absolute and resolves the symbolic links in its existing part. Does not access the last
// component if it is a CurveFS mount point, so a dead or stalled mount does not affect the call.
std::string AbsolutePath(const std::string& path);

// Returns an empty string if the name is unknown.
std::string HostName();

// Like AbsolutePath, for the directory of a standalone file system that a tool should work on. Returns
// kInvalid if `path` is a CurveFS mount point instead, and the errors of CheckTrustedPath.
Result<std::string> ResolveStandaloneDir(const std::string& path);

// Returns the topmost mount at the absolute path `mount_point`. Returns kNotFound unless it is a CurveFS
// mount.
Result<MountEntry> FindMount(const std::string& mount_point);

// Returns the first mount of the root of the file system with this st_dev, whatever its type. Returns an
// empty entry if this mount namespace has none.
MountEntry FindMountOfDevice(uint64_t device);

// Returns "PID (COMMAND)" for up to `max` processes that have an open file, their working directory, their
// root or their executable below `mount_point`.
std::vector<std::string> ProcessesUsing(const std::string& mount_point, size_t max);

// Returns kInvalid if resolving `path` passes through the canonical path `mount_point`, including by way of a
// symbolic link or a bind mount. The mount process would wait for itself when it accessed such a path. `path`
// need not exist. `what` describes it in the error, as in "the log file". An empty `path` or `mount_point`
// passes.
Status CheckOutsideMount(std::string_view what, const std::string& path, const std::string& mount_point);

// Like CheckOutsideMount, for a directory whose whole tree the process uses: also returns kInvalid if the
// mount point is below `directory`.
Status CheckDisjointFromMount(std::string_view what, const std::string& directory,
                              const std::string& mount_point);

}  // namespace curvefs::fs
