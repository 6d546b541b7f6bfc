#include "tools/cli/fs_source.h"

#include <unistd.h>

#include <algorithm>

#include "client/control/control_client.h"
#include "client/local_state/fs_dir.h"
#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "common/base/format.h"
#include "store/cloud/location.h"

namespace curvefs::cli {
namespace {

// The source of a mount is only a label. In a container, for example, that path may hold another file system.
bool HoldsSourceDir(const fs::MountEntry& mount) {
  const auto holder = fs::FsDir::ReadLockHolder(Disk::Posix(), mount.source);
  return holder && holder->mount_point == mount.mount_point;
}

bool IsMountOf(const fs::MountEntry& mount, const std::string& source) {
  if (mount.type != fs::kFsType || mount.root != "/") return false;
  if (!fs::IsClusterSource(source)) return mount.source == fs::AbsolutePath(source) && HoldsSourceDir(mount);
  const auto a = fs::ParseMountSource(source), b = fs::ParseMountSource(mount.source);
  if (!a || !b || a->fs.empty() || a->fs != b->fs) return false;
  const auto text = &net::Address::ToString;
  return std::ranges::find_first_of(a->servers, b->servers, {}, text, text) != a->servers.end();
}

}  // namespace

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
  if (store::cloud::ProviderOf(text))
    return Fail(
        Code::kInvalid,
        fmt::format(
            "{0} is a data store, not a file system. If you have lost the metadata, see 'curvefs backup list "
            "{0}' and 'curvefs restore --from {0}'. A new file system takes it with --data",
            text));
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
    // The mount table comes first, because a lookup would block on a stalled mount.
    if (const auto mounted = fs::FindMount(fs::AbsolutePath(text)))
      return fs::IsClusterSource(mounted->source) || HoldsSourceDir(*mounted) ? mounted->source : text;
    if (!may_be_name || IsStandaloneDir(text)) return text;
  }
  return fmt::format("mds://{}/{}", mds, text);
}

Status CheckUnambiguous(const std::string& text, const std::string& mds) {
  if (text.empty() || mds.empty() || text.contains('/') || text == "." || text == "..") return {};
  const std::string path = fs::AbsolutePath(text);
  auto mount = fs::FindMount(path);
  if (!mount && !IsStandaloneDir(path)) {
    const auto control = fs::ControlClient::For(path);
    if (!control) return {};
    mount = fs::FindMount(control->mount_point());
  }
  if (mount && IsMountOf(*mount, fmt::format("mds://{}/{}", mds, text))) return {};
  return {
      Code::kInvalid,
      fmt::format(
          "'{0}' is ambiguous; write ./{0} for the path, or curvefs://{0} for the file system of that name",
          text)};
}

Result<std::string> ResolveUnlessPath(const std::string& text, const std::string& mds) {
  if (!text.starts_with(kFileUrlScheme) && !fs::IsClusterSource(text) && !store::cloud::ProviderOf(text)) {
    if (text.contains('/') && !IsStandaloneDir(text)) return "";
    // A mount is not bypassed even if it is unusable, because it may have restrictions or unwritten data.
    if (fs::FindMount(fs::AbsolutePath(text)) || fs::ControlClient::For(fs::AbsolutePath(text))) return "";
  }
  ASSIGN_OR_RETURN(const std::string source, ResolveSource(text, mds, Prefer::kPath));
  return fs::IsClusterSource(source) || IsStandaloneDir(source) ? source : "";
}

std::vector<std::string> MountPointsOf(const std::string& source) {
  std::vector<std::string> points;
  for (const fs::MountEntry& mount : fs::CurrentMounts()) {
    if (!IsMountOf(mount, source)) continue;
    // Another mount may cover this one.
    if (const auto top = fs::FindMount(mount.mount_point); top && top->id == mount.id)
      points.push_back(mount.mount_point);
  }
  return points;
}

Result<std::string> ResolveMountPoint(const std::string& text, const std::string& mds) {
  if (text.empty() || fs::FindMount(fs::AbsolutePath(text))) return text;
  ASSIGN_OR_RETURN(const std::string source, ResolveUnlessPath(text, mds));
  if (source.empty()) return text;
  const std::vector<std::string> points = MountPointsOf(source);
  if (points.size() == 1) return points.front();
  if (points.empty())
    return Fail(Code::kNotFound,
                fmt::format("this command needs a mount, but {} is not mounted on this machine", source));
  return Fail(Code::kInvalid,
              fmt::format("{} has several mounts; give one of {}", source, fmt::join(points, ", ")));
}

bool IsStandaloneDir(const std::string& path) {
  return ::access((path + "/curvefs.toml").c_str(), F_OK) == 0;
}

bool IsStoreUrl(const std::string& text) {
  return store::cloud::ProviderOf(text) || text.starts_with("dir:");
}

}  // namespace curvefs::cli
