#include "tools/cli/fs_source.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>

#include "client/host/mount_source.h"
#include "client/host/mount_table.h"
#include "common/base/format.h"

namespace curvefs::cli {

Result<FileUrl> ParseFileUrl(const std::string& text, const std::string& mds) {
  const Status malformed(Code::kInvalid,
                         fmt::format("'{}' is not a URL of the form curvefs://[HOST:PORT/]NAME/PATH", text));
  if (!text.starts_with(kFileUrlScheme)) return Fail(malformed);
  std::string_view rest = std::string_view(text).substr(kFileUrlScheme.size());
  while (rest.ends_with('/')) rest.remove_suffix(1);
  const auto take_component = [&rest] {
    const std::string_view component = rest.substr(0, rest.find('/'));
    rest.remove_prefix(std::min(component.size() + 1, rest.size()));
    return component;
  };
  std::string_view addresses = mds, name = take_component();
  if (name.empty()) return FileUrl{.source = "", .path = fmt::format("/{}", rest)};
  if (name.contains(':')) {
    addresses = name;
    name = take_component();
  }
  if (name.empty()) return Fail(malformed);
  if (addresses.empty())
    return Fail(Code::kInvalid,
                fmt::format("'{}' has no MDS address; use --mds HOST:PORT,... or set CURVEFS_MDS", text));
  return FileUrl{.source = fmt::format("mds://{}/{}", addresses, name), .path = fmt::format("/{}", rest)};
}

Result<std::string> ResolveSource(const std::string& text, const std::string& mds, Prefer prefer) {
  if (text.empty() || fs::IsClusterSource(text)) return text;
  if (text.starts_with(kFileUrlScheme)) {
    ASSIGN_OR_RETURN(const FileUrl url, ParseFileUrl(text, mds));
    if (url.source.empty() || url.path != "/")
      return Fail(
          Code::kInvalid,
          fmt::format("'{}' does not name a whole file system; write curvefs://[HOST:PORT/]NAME", text));
    return url.source;
  }
  const bool may_be_name = !mds.empty() && !text.contains('/') && text != "." && text != "..";
  if (!may_be_name || prefer == Prefer::kPath) {
    // The mount table comes first, because lstat would block on a stalled mount.
    if (const auto mounted = fs::FindMount(fs::AbsolutePath(text)))
      return fs::IsClusterSource(mounted->source) ? mounted->source : text;
    if (struct stat st{}; !may_be_name || ::lstat(text.c_str(), &st) == 0 || errno != ENOENT) return text;
  }
  return fmt::format("mds://{}/{}", mds, text);
}

bool IsStandaloneDir(const std::string& path) {
  return ::access((path + "/curvefs.toml").c_str(), F_OK) == 0;
}

}  // namespace curvefs::cli
