// Ownership checks for the paths where a process stores its state, caches and logs.
//
// A path is trusted if no other user can change what it resolves to. Every directory and symbolic link on the
// way must belong to the effective user or to root, and no directory may be writable by other users unless it
// is sticky, like /tmp. A trusted path stays trusted, so callers check once and then use ordinary path names.
// See docs/design/client.md.
//
// All functions block on file system I/O. They are thread-safe unless noted.
#pragma once

#include <sys/stat.h>

#include <functional>
#include <limits>
#include <string>
#include <string_view>

#include "common/base/disk.h"
#include "common/base/status.h"

namespace curvefs {

// Sets the umask to 077 for this process and its children. Call at the start of main.
void UsePrivateUmask();
// Returns the umask that UsePrivateUmask has replaced, or 077.
unsigned UserUmask();

// Called with the canonical path of a directory entry and its lstat(2) result. `st` is null if the entry does
// not exist or cannot be examined.
using PathVisitor = std::function<Status(const std::string& entry, const struct stat* st)>;

// Resolves `path` one component at a time, as the kernel does, and visits "/" and every entry on the way,
// including symbolic links and the components of their targets. Missing components are resolved lexically.
// Returns the canonical path, the first error from `visit`, or kLoop.
Result<std::string> WalkPath(const std::string& path, const PathVisitor& visit);

// Returns kNotPermitted unless the existing part of `path` is trusted.
Status CheckTrustedPath(const std::string& path);

// A weaker check for a directory that several users may share on purpose. Returns kNotPermitted if `path`
// passes through an entry that another user has created in a public directory such as /tmp.
Status CheckSharedPath(const std::string& path);

// Returns kNotPermitted if `st` describes a symbolic link, an entry that another user owns, or a file or
// directory that other users can write. `path` names the entry.
Status CheckPrivateEntry(const std::string& path, const struct stat& st);

// True for names of already open descriptors, such as /dev/stderr and /proc/1/fd/1.
bool IsDescriptorPath(std::string_view path);

struct PrivateDirectoryOptions {
  bool follow_link = true;                      // the directory itself may be a trusted symbolic link
  int depth = std::numeric_limits<int>::max();  // levels of entries to check below the directory
  std::string_view skip;                        // name of a top-level entry that is not checked
};

// Returns kNotPermitted unless `path` is trusted, has no default ACL, and it and the entries below it pass
// CheckPrivateEntry. A missing directory passes. So does any directory on a simulated `disk`, which has no
// owners. Costs one lstat(2) per entry.
Status CheckPrivateDirectory(Disk& disk, const std::string& path,
                             const PrivateDirectoryOptions& options = {});

// Creates `path` with mode 0700 and without a default ACL, unless it exists. The parent must exist. Returns
// kNotPermitted unless the directory itself passes CheckPrivateDirectory; its entries are not checked.
Status MakePrivateDirectory(Disk& disk, const std::string& path);

// Replaces a file atomically and durably with one that only its owner can read. Does nothing if it has the
// content.
Status WritePrivateFile(const std::string& path, const std::string& content);

}  // namespace curvefs
