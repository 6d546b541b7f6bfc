// Resolves the ways in which a command line names a file system: a name in a cluster, a URL, a mount point or
// a standalone directory. The result is a source, which is either mds://ADDRESSES/NAME or a path.
//
// In all functions, `mds` is the value of --mds, and may be empty. Addresses in a URL or of a mount override
// it.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"

namespace curvefs::cli {

inline constexpr std::string_view kFileUrlScheme = "curvefs://";

struct FileUrl {
  std::string source;  // Empty for curvefs:///PATH.
  std::string path;    // Absolute. Only the root ends with a slash.
};
// Parses curvefs://HOST:PORT[,HOST:PORT...]/NAME/PATH, curvefs://NAME/PATH or curvefs:///PATH. Returns
// kInvalid for anything else.
Result<FileUrl> ParseFileUrl(const std::string& text, const std::string& mds);

// The meaning of a word without a slash that could be both a file system name and the relative path of a
// mount point or a standalone directory.
enum class Prefer { kName, kPath };

// Returns the source of the file system that `text` names, or else `text` itself. Contacts no server.
Result<std::string> ResolveSource(const std::string& text, const std::string& mds, Prefer prefer);

// For commands that cannot be undone. Returns kInvalid if `text` may be a name, but is also a relative path
// that leads to another file system.
Status CheckUnambiguous(const std::string& text, const std::string& mds);

// Like ResolveSource, but returns an empty string if `text` is a path in a mount, or names no file system.
Result<std::string> ResolveUnlessPath(const std::string& text, const std::string& mds);

// Returns the mount points of `source` on this machine.
std::vector<std::string> MountPointsOf(const std::string& source);

// For the commands that need a mount. If `text` is a name, a URL or a standalone directory, returns its mount
// point, and fails unless this machine has exactly one. Otherwise returns `text`. Does not access a given
// mount point.
Result<std::string> ResolveMountPoint(const std::string& text, const std::string& mds);

bool IsStandaloneDir(const std::string& path);

// Returns whether `text` names a data store, as s3://BUCKET and dir:PATH do.
bool IsStoreUrl(const std::string& text);

}  // namespace curvefs::cli
