#include "client/local_state/mount_table.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <sstream>

#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/base/private_path.h"

namespace curvefs::fs {
namespace {

// mountinfo escapes space, tab, newline and backslash as three octal digits.
std::string Unescaped(std::string_view text) {
  std::string out;
  for (size_t i = 0; i < text.size(); ++i) {
    auto digit = [&](size_t at) { return at < text.size() && text[at] >= '0' && text[at] <= '7'; };
    if (text[i] == '\\' && digit(i + 1) && digit(i + 2) && digit(i + 3)) {
      out += static_cast<char>((text[i + 1] - '0') * 64 + (text[i + 2] - '0') * 8 + (text[i + 3] - '0'));
      i += 3;
    } else {
      out += text[i];
    }
  }
  return out;
}

std::string ReadLink(const std::string& path) {
  std::error_code ignored;
  return std::filesystem::read_symlink(path, ignored);
}

std::vector<std::string> NamesIn(const std::string& path) {
  return Disk::Posix().List(path).value_or(std::vector<std::string>());
}

bool IsBelow(const std::string& path, const std::string& top) {
  return path.starts_with(top) && (path.size() == top.size() || path[top.size()] == '/');
}

// Compares inodes as well as names, because a mount propagates to bind mounts of its parent directory.
bool PassesThrough(const std::string& path, const std::string& directory) {
  // A restarted mount process checks its own mount point, so this must not send a FUSE request.
  struct statx target{};
  const bool exists = ::statx(AT_FDCWD, directory.c_str(), AT_STATX_DONT_SYNC, STATX_INO, &target) == 0;
  const dev_t device = makedev(target.stx_dev_major, target.stx_dev_minor);
  bool found = false;
  (void)WalkPath(path, [&](const std::string& entry, const struct stat* st) -> Status {
    found = entry == directory ||
            (exists && st != nullptr && st->st_dev == device && st->st_ino == target.stx_ino);
    return found ? Code::kInterrupted : Code::kOk;
  });
  return found;
}

}  // namespace

std::vector<MountEntry> ParseMountInfo(std::string_view text) {
  std::vector<MountEntry> mounts;
  std::istringstream lines{std::string(text)};
  for (std::string line; std::getline(lines, line);) {
    // 36 35 98:0 /root /mount/point options [optional fields] - type source super-options
    std::istringstream words(line);
    std::vector<std::string> fields{std::istream_iterator<std::string>(words), {}};
    auto dash = std::ranges::find(fields, "-");
    if (fields.size() < 5 || std::distance(dash, fields.end()) < 3) continue;
    mounts.push_back({Unescaped(fields[4]), dash[1], Unescaped(dash[2]), fields[2], Unescaped(fields[3])});
    if (std::distance(fields.begin(), dash) < 6 || std::distance(dash, fields.end()) < 4) continue;
    mounts.back().id = fields[0];
    mounts.back().options = fields[5] + "," + dash[3];
    mounts.back().propagates = std::any_of(fields.begin() + 6, dash, [](const std::string& field) {
      return field.starts_with("shared:") || field.starts_with("master:");
    });
  }
  return mounts;
}

std::string AbsolutePath(const std::string& path) {
  std::error_code error;
  std::filesystem::path absolute = std::filesystem::absolute(path, error).lexically_normal();
  if (error) return path;
  if (!absolute.has_filename()) absolute = absolute.parent_path();
  std::filesystem::path parent = std::filesystem::weakly_canonical(absolute.parent_path(), error);
  if (error || !absolute.has_filename()) return absolute.string();
  // A mount point cannot be a symbolic link, and accessing it would block if its servers are unreachable.
  std::filesystem::path whole = parent / absolute.filename();
  if (FindMount(whole.string())) return whole.string();
  if (std::filesystem::is_symlink(whole, error)) {
    std::filesystem::path target = std::filesystem::weakly_canonical(whole, error);
    if (!error) return target.string();
  }
  return whole.string();
}

std::string HostName() {
  char host[256] = "";
  (void)::gethostname(host, sizeof host - 1);
  return host;
}

std::vector<MountEntry> CurrentMounts() {
  std::ifstream file("/proc/self/mountinfo");
  std::string text{std::istreambuf_iterator<char>(file), {}};
  return ParseMountInfo(text);
}

Result<MountEntry> FindMount(const std::string& mount_point) {
  std::vector<MountEntry> mounts = CurrentMounts();
  for (auto m = mounts.rbegin(); m != mounts.rend(); ++m) {
    if (m->mount_point != mount_point) continue;
    if (m->type == kFsType) return *m;
    return Fail(Code::kNotFound, fmt::format("{} is a mount of type {}, not CurveFS", mount_point, m->type));
  }
  return Fail(Code::kNotFound, "nothing is mounted at " + mount_point);
}

MountEntry FindMountOfDevice(uint64_t device) {
  const std::string name = fmt::format("{}:{}", major(device), minor(device));
  for (const MountEntry& mount : CurrentMounts()) {
    if (mount.device == name && mount.root == "/") return mount;
  }
  return {};
}

Result<std::string> ResolveStandaloneDir(const std::string& path) {
  std::string dir = AbsolutePath(path);
  if (const auto mount = FindMount(dir)) {
    return Fail(Code::kInvalid,
                fmt::format("{} is a mount point of {}; give the directory of an unmounted file system", dir,
                            mount->source));
  }
  RETURN_IF_ERROR(CheckTrustedPath(path));  // `dir` no longer shows the symbolic links
  return dir;
}

std::vector<std::string> ProcessesUsing(const std::string& mount_point, size_t max) {
  std::vector<std::string> users;
  for (const std::string& pid : NamesIn("/proc")) {
    if (pid.find_first_not_of("0123456789") != std::string::npos) continue;
    const std::string proc = "/proc/" + pid;
    bool uses = IsBelow(ReadLink(proc + "/cwd"), mount_point) ||
                IsBelow(ReadLink(proc + "/root"), mount_point) ||
                IsBelow(ReadLink(proc + "/exe"), mount_point);
    if (!uses) {
      std::vector<std::string> fds = NamesIn(proc + "/fd");
      uses = std::ranges::any_of(
          fds, [&](const std::string& fd) { return IsBelow(ReadLink(proc + "/fd/" + fd), mount_point); });
    }
    if (!uses) continue;
    std::ifstream comm(proc + "/comm");
    std::string command;
    std::getline(comm, command);
    users.push_back(pid + " (" + command + ")");
    if (users.size() == max) break;
  }
  return users;
}

Status CheckOutsideMount(std::string_view what, const std::string& path, const std::string& mount_point) {
  if (path.empty() || mount_point.empty() || !PassesThrough(path, mount_point)) return {};
  return {Code::kInvalid,
          fmt::format("{} {} leads into the mount point {}, where the mount process cannot access "
                      "it; choose a path outside the mount point",
                      what, path, mount_point)};
}

Status CheckDisjointFromMount(std::string_view what, const std::string& directory,
                              const std::string& mount_point) {
  RETURN_IF_ERROR(CheckOutsideMount(what, directory, mount_point));
  // The check above covers the mount point itself, which a restarted mount process must not access.
  const std::string parent = std::filesystem::path(mount_point).parent_path();
  if (directory.empty() || parent.empty() || !PassesThrough(parent, directory)) return {};
  return {Code::kInvalid, fmt::format("the mount point {} is inside {} {}; choose a mount point outside it",
                                      mount_point, what, directory)};
}

}  // namespace curvefs::fs
