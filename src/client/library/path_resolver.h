// Resolves paths by the rules of path_resolution(7). The top directory of the client is both the root and the
// working directory. The functions are thread-safe, and their results hold no references on inodes.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "client/library/context.h"

namespace curvefs::library {

// Whether to follow a symbolic link at the end of a path.
enum class Follow {
  kAlways,
  kBeforeSlash,   // Only if the path ends with a slash, as lstat(2) does.
  kWithoutSlash,  // Only if it does not, as open(2) with O_CREAT does.
  kNever,         // As unlink(2) and mkdir(2) do.
};

// The last component of a path.
struct Location {
  meta::Inode dir;
  std::string name;                  // May be "." or "..". It is empty for the top directory.
  std::optional<meta::Inode> inode;  // Unset if the name does not exist.
  bool trailing_slash = false;

  bool is_entry() const { return !name.empty() && name != "." && name != ".."; }
};

// Checks the permission to search each directory on the way. Returns kNotFound, kNotDirectory, kAccessDenied,
// kNameTooLong, or kLoop after too many symbolic links.
Result<Location> Locate(Context& context, std::string_view path, Follow follow);

// Like Locate, but a view of snapshots counts as a name that does not exist.
Result<Location> LocateForCreation(Context& context, std::string_view path, Follow follow);

// Like Locate, but the last component must exist.
Result<meta::Inode> Resolve(Context& context, std::string_view path, Follow follow);

// How often a call resolves its path again because another client or thread has replaced the file.
inline constexpr int kMaxResolveAttempts = 100;

// Returns whether an operation on an inode failed because that inode no longer exists.
inline bool IsInodeGone(const Status& status) {
  return status.code() == Code::kNotFound || status.code() == Code::kStale;
}

}  // namespace curvefs::library
