#include "common/base/private_path.h"

#include <fcntl.h>
#include <grp.h>
#include <pwd.h>
#include <sys/xattr.h>
#include <unistd.h>

#include <cerrno>
#include <deque>
#include <filesystem>
#include <vector>

#include "common/base/timed_calls.h"

namespace curvefs {
namespace {

constexpr int kMaxSymlinkDepth = 40;  // as in the kernel
constexpr const char* kAccessAcl = "system.posix_acl_access";
constexpr const char* kDefaultAcl = "system.posix_acl_default";

// The owner of "/" is root, except in a user namespace that does not map the host's root.
bool IsTrustedUser(uid_t uid) {
  struct stat root{};
  return uid == 0 || uid == ::geteuid() || (::stat("/", &root) == 0 && uid == root.st_uid);
}

// Many distributions give each user a group of the same name and a umask of 002.
bool IsUserPrivateGroup(gid_t gid) {
  if (::geteuid() == 0) return false;
  std::vector<char> user_buffer(16 << 10), group_buffer(16 << 10);
  passwd user{}, *found_user = nullptr;
  group entry{}, *found_group = nullptr;
  ::getpwuid_r(::geteuid(), &user, user_buffer.data(), user_buffer.size(), &found_user);
  ::getgrgid_r(gid, &entry, group_buffer.data(), group_buffer.size(), &found_group);
  return found_user != nullptr && found_group != nullptr && user.pw_gid == gid &&
         std::string_view(user.pw_name) == entry.gr_name && entry.gr_mem[0] == nullptr;
}

bool HasAttribute(const std::string& path, const char* name) {
  return ::lgetxattr(path.c_str(), name, nullptr, 0) > 0;
}

// With an ACL, the group bits are the mask, which bounds the rights of all named users and groups.
bool IsWritableByOthers(const std::string& path, const struct stat& st) {
  if ((st.st_mode & S_IWOTH) != 0) return true;
  return (st.st_mode & S_IWGRP) != 0 && (!IsUserPrivateGroup(st.st_gid) || HasAttribute(path, kAccessAcl));
}

Status CheckOwner(const std::string& path, const struct stat& st) {
  if (IsTrustedUser(st.st_uid)) return {};
  return {Code::kNotPermitted, path + " is owned by another user (uid " + std::to_string(st.st_uid) +
                                   "); choose a different path, or run the command as that user"};
}

Status WritableError(const std::string& path) {
  return {Code::kNotPermitted,
          path + " is writable by other users; choose a different path, or run 'chmod go-w " + path + "'"};
}

Status Untrusted(const std::string& path, const Status& cause) {
  if (cause.code() != Code::kNotPermitted) return cause;
  return {cause.code(), "refusing to use " + path + ": " + cause.message()};
}

Result<std::string> ResolveTrusted(const std::string& path) {
  return WalkPath(path, [](const std::string& entry, const struct stat* st) -> Status {
    if (st == nullptr) return {};
    RETURN_IF_ERROR(CheckOwner(entry, *st));
    const bool sticky = (st->st_mode & S_ISVTX) != 0;
    return S_ISDIR(st->st_mode) && !sticky && IsWritableByOthers(entry, *st) ? WritableError(entry)
                                                                             : Status();
  });
}

// Entries may vanish during the walk, because another process may be using the directory.
Status CheckTree(const std::string& path, int depth, std::string_view skip) {
  TimedCalls::NoteProgress();
  struct stat st{};
  if (::lstat(path.c_str(), &st) != 0) return errno == ENOENT ? Status() : FromErrno(errno, "stat " + path);
  RETURN_IF_ERROR(CheckPrivateEntry(path, st));
  if (!S_ISDIR(st.st_mode) || depth == 0) return {};
  const auto names = Disk::Posix().List(path);
  if (!names) return names.error().code() == Code::kNotFound ? Status() : names.error();
  for (const std::string& name : *names) {
    // fsck(8) owns lost+found, and no CurveFS program opens it.
    if (name != skip && name != "lost+found") RETURN_IF_ERROR(CheckTree(path + "/" + name, depth - 1, {}));
  }
  return {};
}

Status CheckDirectory(const std::string& path, const PrivateDirectoryOptions& options) {
  ASSIGN_OR_RETURN(const std::string resolved, ResolveTrusted(path));
  RETURN_IF_ERROR(CheckTree(options.follow_link ? resolved : path, options.depth, options.skip));
  // A default ACL overrides the umask.
  if (!HasAttribute(resolved, kDefaultAcl)) return {};
  return {Code::kNotPermitted, resolved +
                                   " has a default ACL, so new files in it would not be private; run " +
                                   "'setfacl -k " + resolved + "'"};
}

mode_t user_umask = 077;

}  // namespace

void UsePrivateUmask() {
  if (const mode_t before = ::umask(077); before != 077) user_umask = before;
}

unsigned UserUmask() {
  return user_umask;
}

Result<std::string> WalkPath(const std::string& path, const PathVisitor& visit) {
  std::error_code error;
  const std::filesystem::path absolute = std::filesystem::absolute(path, error);
  if (error) return Fail(FromErrno(error.value(), "resolve '" + path + "'"));
  std::deque<std::filesystem::path> remaining(absolute.begin(), absolute.end());
  std::filesystem::path current;
  for (int links = 0; !remaining.empty();) {
    const std::filesystem::path name = std::move(remaining.front());
    remaining.pop_front();
    if (name.empty() || name == ".") continue;
    if (name == "..") {
      current = current.parent_path();
      continue;
    }
    const std::filesystem::path entry = current / name;  // the component "/" restarts at the root
    struct stat st{};
    const bool exists = ::lstat(entry.c_str(), &st) == 0;
    RETURN_IF_ERROR(visit(entry.string(), exists ? &st : nullptr));
    if (!exists || !S_ISLNK(st.st_mode)) {
      current = entry;
      continue;
    }
    if (++links > kMaxSymlinkDepth) return Fail(FromErrno(ELOOP, "resolve " + path));
    const std::filesystem::path target = std::filesystem::read_symlink(entry, error);
    if (error) return Fail(FromErrno(error.value(), "read the symbolic link " + entry.string()));
    remaining.insert(remaining.begin(), target.begin(), target.end());
  }
  return current.string();
}

Status CheckTrustedPath(const std::string& path) {
  const auto resolved = ResolveTrusted(path);
  return resolved ? Status() : Untrusted(path, resolved.error());
}

Status CheckSharedPath(const std::string& path) {
  const auto resolved = WalkPath(path, [](const std::string& entry, const struct stat* st) -> Status {
    constexpr mode_t kPublic = S_ISVTX | S_IWOTH;
    struct stat parent{};
    if (st == nullptr || ::stat(std::filesystem::path(entry).parent_path().c_str(), &parent) != 0) return {};
    return (parent.st_mode & kPublic) == kPublic ? CheckOwner(entry, *st) : Status();
  });
  return resolved ? Status() : Untrusted(path, resolved.error());
}

Status CheckPrivateEntry(const std::string& path, const struct stat& st) {
  if (S_ISLNK(st.st_mode))
    return {Code::kNotPermitted, path + " is a symbolic link; remove it, or use a bind mount instead"};
  RETURN_IF_ERROR(CheckOwner(path, st));
  const bool holds_data = S_ISDIR(st.st_mode) || S_ISREG(st.st_mode);
  return holds_data && IsWritableByOthers(path, st) ? WritableError(path) : Status();
}

bool IsDescriptorPath(std::string_view path) {
  return path == "/dev/stdout" || path == "/dev/stderr" ||
         ((path.starts_with("/dev/") || path.starts_with("/proc/")) && !path.starts_with("/dev/shm/") &&
          std::filesystem::path(path).parent_path().filename() == "fd");
}

Status CheckPrivateDirectory(Disk& disk, const std::string& path, const PrivateDirectoryOptions& options) {
  if (&disk != &Disk::Posix()) return {};
  return Untrusted(path, CheckDirectory(path, options));
}

Status MakePrivateDirectory(Disk& disk, const std::string& path) {
  if (&disk != &Disk::Posix()) return disk.MakeDir(path);
  RETURN_IF_ERROR(CheckTrustedPath(path));
  if (::mkdir(path.c_str(), 0700) == 0) {
    (void)::lremovexattr(path.c_str(), kDefaultAcl);  // inherited from the parent, if it has one
  } else {
    RETURN_IF_ERROR(disk.MakeDir(path));  // succeeds if a directory exists; otherwise names the cause
  }
  // In a sticky directory, another user may have taken the name since the first check.
  return CheckPrivateDirectory(disk, path, {.depth = 0});
}

// Several processes may write the file at once, so each has its own temporary file.
Status WritePrivateFile(const std::string& path, const std::string& content) {
  Disk& disk = Disk::Posix();
  if (disk.ReadWholeFile(path) == content) return {};
  std::string temporary = path + ".XXXXXX";
  const int fd = ::mkostemp(temporary.data(), O_CLOEXEC);
  if (fd < 0) return FromErrno(errno, "create " + path);
  errno = ENOSPC;  // For a short write.
  const bool written = ::write(fd, content.data(), content.size()) == std::ssize(content) && ::fsync(fd) == 0;
  Status s = written ? disk.Rename(temporary, path) : FromErrno(errno, "write " + path);
  ::close(fd);
  if (s.ok()) return disk.SyncDir(std::filesystem::absolute(path).parent_path());
  (void)disk.Remove(temporary);
  return s;
}

}  // namespace curvefs
