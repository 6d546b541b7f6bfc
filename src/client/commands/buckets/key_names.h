// Maps the keys of a bucket to file names, and selects paths by patterns. Does no I/O.
// docs/existing-buckets.md has the rules.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace curvefs::fs {

struct KeyName {
  std::string name;   // A valid file name.
  size_t length = 0;  // The bytes of the key that it stands for, including a slash.
  bool is_dir = false;
  bool escaped = false;
};

// Returns the name for the start of `key`, which is relative to a directory. With `taken`, returns the
// alternative for an entry whose usual name belongs to another one. Different keys get different paths.
KeyName NameOfKey(std::string_view key, bool taken = false);

// Returns whether the root of a mount has a virtual entry of this name.
bool IsReservedName(std::string_view name);

// Shell patterns. One with a slash is compared with the start of a path, and any other with each component.
struct PathFilter {
  std::vector<std::string> include, exclude;

  bool Excludes(const std::string& path) const;  // If so, it also excludes everything below the path.
  bool Selects(const std::string& path) const;
};

}  // namespace curvefs::fs
