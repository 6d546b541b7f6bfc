#include "tools/cli/file_path.h"

#include <fcntl.h>
#include <sys/xattr.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <climits>
#include <cstdio>
#include <filesystem>
#include <memory>
#include <span>
#include <vector>

#include "client/commands/control_commands.h"
#include "client/control/control_client.h"
#include "client/library/client_registry.h"
#include "client/vfs/virtual_names.h"
#include "common/base/format.h"
#include "common/base/limits.h"
#include "common/base/printable.h"
#include "common/base/uuid.h"

namespace curvefs::cli {
namespace {

// `result` is that of a library function or, for a local file, of a system call.
Status CheckFileCall(const FilePath& file, ssize_t result) {
  if (result >= 0) return {};
  const int error = file.client ? static_cast<int>(-result) : errno;
  const Status status = FromErrno(error, ToPrintable(file.name));
  if (error == ENODATA) return {Code::kNoAttribute, status.message()};
  // EIO has many causes, which only the library's message distinguishes.
  if (!file.client || error != EIO) return status;
  return {status.code(), fmt::format("{} ({})", status.message(), ToPrintable(curvefs_last_error()))};
}

// Opens the file, calls `use`, and closes it. Returns the first error.
Status WithOpenFile(const FilePath& file, int flags, const std::function<Status(int fd)>& use) {
  const char* path = file.path.c_str();
  const int fd =
      file.client ? curvefs_open(file.client, path, flags, 0600) : ::open(path, flags | O_CLOEXEC, 0600);
  RETURN_IF_ERROR(CheckFileCall(file, fd));
  const Status used = use(fd);
  const Status closed = CheckFileCall(file, file.client ? curvefs_close(file.client, fd) : ::close(fd));
  return used.ok() ? closed : used;
}

Status SetModeOf(const FilePath& file, int fd, mode_t mode) {
  return CheckFileCall(file, file.client ? curvefs_fchmod(file.client, fd, mode) : ::fchmod(fd, mode));
}

// Gives the open file the owner, group, mode and ACL of `other`, without the set-id bits.
Status CopyProtection(const FilePath& other, int fd) {
  constexpr const char* kAcl = "system.posix_acl_access";
  curvefs_t* const client = other.client;
  const auto lacks_acl = [](const Status& s) { return s == Code::kNoAttribute || s == Code::kNotSupported; };
  ASSIGN_OR_RETURN(const auto st, other.Stat(/*follow_link=*/false));
  const Result<std::string> acl = other.ReadAttribute(kAcl);
  if (!acl && !lacks_acl(acl.error())) return acl.error();
  RETURN_IF_ERROR(CheckFileCall(
      other, client ? curvefs_fchown(client, fd, st.st_uid, st.st_gid) : ::fchown(fd, st.st_uid, st.st_gid)));
  if (acl) {
    RETURN_IF_ERROR(
        CheckFileCall(other, client ? curvefs_fsetxattr(client, fd, kAcl, acl->data(), acl->size(), 0)
                                    : ::fsetxattr(fd, kAcl, acl->data(), acl->size(), 0)));
  } else if ((client ? curvefs_fgetxattr(client, fd, kAcl, nullptr, 0) : ::fgetxattr(fd, kAcl, nullptr, 0)) >=
             0) {
    // The file has inherited it from the directory.
    RETURN_IF_ERROR(
        CheckFileCall(other, client ? curvefs_fremovexattr(client, fd, kAcl) : ::fremovexattr(fd, kAcl)));
  }
  return SetModeOf(other, fd, st.st_mode & 0777);
}

// Errors about the result name `file`.
FilePath Sibling(const FilePath& file, const std::string& entry) {
  return {file.client, file.path.substr(0, file.path.rfind('/') + 1) + entry, file.name};
}

// Must return kExists if the path exists.
using EntryCreator = std::function<Status(const FilePath&)>;

Status PublishByRename(const FilePath& file, const EntryCreator& create) {
  const FilePath temporary = Sibling(file, ".curvefs-copy-" + NewUuid());
  Status status = create(temporary);
  if (status.ok()) status = temporary.RenameTo(file);
  if (!status.ok()) (void)temporary.Remove(/*is_directory=*/false);
  return status;
}

// Only a rename can replace an entry, so only that case needs a temporary name.
Status Publish(const FilePath& file, const EntryCreator& create) {
  const Status created = create(file);
  return created.code() == Code::kExists ? PublishByRename(file, create) : created;
}

}  // namespace

FilePath FilePath::Child(const std::string& entry) const {
  const auto below = [&](const std::string& dir) { return dir + (dir.ends_with('/') ? "" : "/") + entry; };
  return {client, below(path), below(name)};
}

std::string FilePath::BaseName() const {
  const std::string trimmed = path.substr(0, path.find_last_not_of('/') + 1);
  const std::string last = trimmed.substr(trimmed.rfind('/') + 1);
  return last.empty() || last == ".." ? "." : last;
}

Result<struct stat> FilePath::Stat(bool follow_link) const {
  struct stat st{};
  const int result = client ? (follow_link ? curvefs_stat : curvefs_lstat)(client, path.c_str(), &st)
                            : ::fstatat(AT_FDCWD, path.c_str(), &st, follow_link ? 0 : AT_SYMLINK_NOFOLLOW);
  RETURN_IF_ERROR(CheckFileCall(*this, result));
  return st;
}

Result<FilePath::Entries> FilePath::ListDirectory() const {
  Entries entries;
  if (!client) {
    std::error_code error;
    for (std::filesystem::directory_iterator it(path, error), end; !error && it != end; it.increment(error)) {
      const std::string entry = it->path().filename().string();
      ASSIGN_OR_RETURN(entries[entry], Child(entry).Stat(/*follow_link=*/false));
    }
    if (error) return Fail(FromErrno(error.value(), ToPrintable(name)));
    return entries;
  }
  const auto read_entries = [&](int fd) -> Status {
    std::vector<curvefs_dirent> batch(256);
    while (const ssize_t count =
               curvefs_readdir(client, fd, batch.data(), batch.size(), CURVEFS_READDIR_STAT)) {
      RETURN_IF_ERROR(CheckFileCall(*this, count));
      for (const curvefs_dirent& found : std::span(batch).first(static_cast<size_t>(count))) {
        const std::string entry = found.name;
        // A server must not be able to direct a copy out of its target directory.
        if (entry.empty() || entry == ".." || entry.contains('/'))
          return {Code::kCorrupt, fmt::format("{} has an entry with an invalid name", ToPrintable(name))};
        entries[entry] = found.st;
      }
    }
    return {};
  };
  RETURN_IF_ERROR(WithOpenFile(*this, O_RDONLY | O_DIRECTORY, read_entries));
  return entries;
}

Result<std::string> FilePath::ReadLink() const {
  char target[PATH_MAX];
  const ssize_t size = client ? curvefs_readlink(client, path.c_str(), target, sizeof target)
                              : ::readlink(path.c_str(), target, sizeof target);
  RETURN_IF_ERROR(CheckFileCall(*this, size));
  return std::string(target, static_cast<size_t>(size));
}

Result<std::string> FilePath::ReadAttribute(const std::string& attribute) const {
  std::string value(kMaxXattrValue, '\0');
  const ssize_t size =
      client ? curvefs_lgetxattr(client, path.c_str(), attribute.c_str(), value.data(), value.size())
             : ::lgetxattr(path.c_str(), attribute.c_str(), value.data(), value.size());
  RETURN_IF_ERROR(CheckFileCall(*this, size));
  return value.substr(0, static_cast<size_t>(size));
}

Status FilePath::ReadFile(const Sink& sink) const {
  return WithOpenFile(*this, O_RDONLY, [&](int fd) -> Status {
    constexpr size_t kBytes = 1 << 20;
    const auto buffer = std::make_unique_for_overwrite<char[]>(kBytes);
    while (const ssize_t size =
               client ? curvefs_read(client, fd, buffer.get(), kBytes) : ::read(fd, buffer.get(), kBytes)) {
      RETURN_IF_ERROR(CheckFileCall(*this, size));
      RETURN_IF_ERROR(sink(std::string_view(buffer.get(), static_cast<size_t>(size))));
    }
    return {};
  });
}

Status FilePath::ReplaceWithCopy(const FilePath& source, std::optional<mode_t> mode) const {
  const auto fill = [&](int fd) -> Status {
    RETURN_IF_ERROR(source.ReadFile([&](std::string_view data) -> Status {
      while (!data.empty()) {
        const ssize_t size = client ? curvefs_write(client, fd, data.data(), data.size())
                                    : ::write(fd, data.data(), data.size());
        RETURN_IF_ERROR(CheckFileCall(*this, size));
        data.remove_prefix(static_cast<size_t>(size));
      }
      return {};
    }));
    RETURN_IF_ERROR(mode ? SetModeOf(*this, fd, *mode) : CopyProtection(*this, fd));
    return CheckFileCall(*this, client ? curvefs_fsync(client, fd) : ::fsync(fd));
  };
  // A file without a name disappears if this process is killed.
  bool supported = false;
  if (client || ::access("/proc/self/fd", X_OK) == 0) {
    const Status s = WithOpenFile(Sibling(*this, "."), O_WRONLY | O_TMPFILE, [&](int fd) -> Status {
      supported = true;
      RETURN_IF_ERROR(fill(fd));
      const std::string own = fmt::format("/proc/self/fd/{}", fd);
      return Publish(*this, [&](const FilePath& at) {
        const char* to = at.path.c_str();
        const Status linked =
            CheckFileCall(at, client ? curvefs_flink(client, fd, to)
                                     : ::linkat(AT_FDCWD, own.c_str(), AT_FDCWD, to, AT_SYMLINK_FOLLOW));
        supported = linked.code() != Code::kNotPermitted;
        return linked;
      });
    });
    if (supported) return s;
  }
  return PublishByRename(
      *this, [&](const FilePath& at) { return WithOpenFile(at, O_WRONLY | O_CREAT | O_EXCL, fill); });
}

Status FilePath::ReplaceWithLink(const std::string& target) const {
  return Publish(*this, [&](const FilePath& at) {
    return CheckFileCall(at, client ? curvefs_symlink(client, target.c_str(), at.path.c_str())
                                    : ::symlink(target.c_str(), at.path.c_str()));
  });
}

Status FilePath::CreateDirectory(mode_t mode) const {
  return CheckFileCall(*this,
                       client ? curvefs_mkdir(client, path.c_str(), mode) : ::mkdir(path.c_str(), mode));
}

Status FilePath::SetMode(mode_t mode) const {
  return CheckFileCall(*this,
                       client ? curvefs_chmod(client, path.c_str(), mode) : ::chmod(path.c_str(), mode));
}

Status FilePath::RenameTo(const FilePath& target, unsigned flags) const {
  return CheckFileCall(target,
                       client ? curvefs_rename(client, path.c_str(), target.path.c_str(), flags)
                              : ::renameat2(AT_FDCWD, path.c_str(), AT_FDCWD, target.path.c_str(), flags));
}

Status FilePath::Remove(bool is_directory) const {
  if (is_directory && !client) {
    // This does not follow a link that another user substitutes for a directory meanwhile.
    std::error_code error;
    std::filesystem::remove_all(path, error);
    return error ? FromErrno(error.value(), ToPrintable(name)) : Status();
  }
  if (is_directory) {
    ASSIGN_OR_RETURN(const Entries entries, ListDirectory());
    for (const auto& [entry, st] : entries) RETURN_IF_ERROR(Child(entry).Remove(S_ISDIR(st.st_mode)));
  }
  return CheckFileCall(*this, client ? (is_directory ? curvefs_rmdir : curvefs_unlink)(client, path.c_str())
                                     : ::unlink(path.c_str()));
}

Status FilePath::Sync() const {
  return WithOpenFile(*this, O_RDONLY, [&](int fd) {
    return CheckFileCall(*this, client ? curvefs_fsync(client, fd) : ::fsync(fd));
  });
}

Result<FilePath> FilePath::Root() const {
  if (client) return FilePath{client, "/", "/"};
  ASSIGN_OR_RETURN(const auto mount, fs::ControlClient::For(path));
  return Local(mount.mount_point());
}

Result<std::string> FilePath::ReadConfig() const {
  ASSIGN_OR_RETURN(const FilePath root, Root());
  std::string text;
  RETURN_IF_ERROR(root.Child(std::string(vfs::kConfigName)).ReadFile([&](std::string_view part) {
    text += part;
    return Status();
  }));
  return text;
}

Result<fs::ControlFields> FilePath::Call(const fs::ControlRequest& request,
                                         const fs::ProgressHandler& on_progress) const {
  if (client) {
    fs::ControlProgress progress(on_progress);
    return library::FindClient(client)->WithSession([&](library::Session& session) {
      return fs::RunControlCommand(session.context().file_system, request, progress);
    });
  }
  const bool any_user = std::ranges::any_of(fs::ControlCommands(), [&](const fs::ControlCommand& command) {
    return command.name == request.command && command.for_all_users;
  });
  ASSIGN_OR_RETURN(const auto mount, fs::ControlClient::For(path));
  return mount.Call(request, on_progress, any_user);
}

}  // namespace curvefs::cli
