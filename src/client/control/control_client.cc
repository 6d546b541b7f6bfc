#include "client/control/control_client.h"

#include <absl/cleanup/cleanup.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <fstream>
#include <optional>
#include <utility>

#include "client/local_state/mount_table.h"
#include "client/vfs/control.h"
#include "client/vfs/virtual_names.h"
#include "common/base/format.h"

namespace curvefs::fs {
namespace {

std::string MountIdOf(int fd) {
  std::ifstream info(fmt::format("/proc/self/fdinfo/{}", fd));
  for (std::string name, value; info >> name >> value;) {
    if (name == "mnt_id:") return value;
  }
  return {};
}

// Copies `fd` to `out`, and exits with the errno of the failed read or with 0. Runs in the child of a process
// with threads, so it uses only system calls.
[[noreturn]] void Relay(int fd, int out, pid_t parent, std::string& buffer) {
  if (::prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || ::getppid() != parent) ::_exit(EPIPE);
  for (const int standard : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO}) {
    if (standard != fd && standard != out) ::close(standard);
  }
  for (;;) {
    const ssize_t n = ::read(fd, buffer.data(), buffer.size());
    if (n < 0 && errno == EINTR) continue;
    if (n <= 0) ::_exit(n < 0 ? errno : 0);
    if (::write(out, buffer.data(), static_cast<size_t>(n)) != n) ::_exit(EPIPE);
  }
}

// Passes the data of `fd` to `consume` until that returns false, and closes `fd`. Returns an errno or 0.
//
// A read waits for the mount's next line. If the mount stops meanwhile, the kernel does not let the reading
// process exit, not even on SIGKILL. A child therefore reads, so that the command can still time out.
int ReadInChild(int fd, const std::function<bool(std::string_view)>& consume) {
  std::string buffer(64 << 10, '\0');
  int ends[2] = {-1, -1};
  sigset_t all, before;
  ::sigfillset(&all);
  ::pthread_sigmask(SIG_SETMASK, &all, &before);
  const pid_t parent = ::getpid(), child = ::pipe2(ends, O_CLOEXEC) == 0 ? ::fork() : -1;
  if (child == 0) Relay(fd, ends[1], parent, buffer);
  const int error = errno;
  ::pthread_sigmask(SIG_SETMASK, &before, nullptr);
  ::close(fd);
  ::close(ends[1]);
  const absl::Cleanup close_pipe = [&] { ::close(ends[0]); };
  if (child < 0) return error;
  ssize_t n = 0;
  do {
    n = ::read(ends[0], buffer.data(), buffer.size());
  } while (n < 0 ? errno == EINTR : n > 0 && consume({buffer.data(), static_cast<size_t>(n)}));
  if (n != 0) ::kill(child, SIGKILL);
  int status = 0;
  while (::waitpid(child, &status, 0) < 0 && errno == EINTR) {
  }
  return n == 0 && WIFEXITED(status) ? WEXITSTATUS(status) : 0;
}

}  // namespace

Result<ControlClient> ControlClient::For(const std::string& path) {
  struct stat st{};
  const int fd = ::open(path.c_str(), O_PATH | O_NOFOLLOW | O_CLOEXEC);
  if (fd < 0) return Fail(FromErrno(errno, path));
  const absl::Cleanup close_file = [fd] { ::close(fd); };
  if (::fstat(fd, &st) != 0) return Fail(FromErrno(errno, path));
  // Compare devices instead of names, because bind mounts and symbolic links also lead into a mount.
  const std::string device = std::to_string(major(st.st_dev)) + ":" + std::to_string(minor(st.st_dev));
  const std::string id = MountIdOf(fd);
  const auto is_read_only = [](const MountEntry& m) { return m.options.starts_with("ro,"); };
  std::vector<MountEntry> mounts = CurrentMounts();
  // Prefer the mount of the path itself, and then a writable one.
  std::ranges::stable_sort(mounts, {},
                           [&](const MountEntry& m) { return std::pair(m.id != id, is_read_only(m)); });
  for (const MountEntry& m : mounts) {
    if (m.type == kFsType && m.device == device && m.root == "/")
      return ControlClient(m.mount_point, is_read_only(mounts.front()));
  }
  return Fail(Code::kNotSupported,
              path + " is not in a mounted CurveFS; give a path below a mount point, or a URL");
}

Result<ControlFields> ControlClient::Call(const ControlRequest& request, const ProgressHandler& progress,
                                          bool any_user) const {
  const std::string name =
      mount_point_ + "/" + std::string(any_user ? vfs::kUserControlName : vfs::kControlName);
  int fd = read_only_ ? -1 : ::open(name.c_str(), O_RDWR | O_CLOEXEC);
  const bool by_ioctl = read_only_ || (fd < 0 && errno == EROFS);
  if (by_ioctl) fd = ::open(name.c_str(), O_RDONLY | O_CLOEXEC);
  if (fd < 0) {
    if (errno == EACCES)
      return Fail(Code::kAccessDenied,
                  fmt::format("only root and the user who mounted {} may run this command", mount_point_));
    if (errno == ENOENT)
      return Fail(Code::kNotSupported,
                  fmt::format("{} does not exist, so this mount does not accept commands", name));
    if (errno == EBUSY)
      return Fail(Code::kBusy,
                  fmt::format("too many commands are running on {}; try again later", mount_point_));
    return Fail(FromErrno(errno, name));
  }
  absl::Cleanup close_file = [fd] { ::close(fd); };
  const std::string line = EncodeControlRequest(request) + "\n";
  for (size_t at = 0; at < line.size();) {
    vfs::ControlPart part;
    ssize_t n = 0;
    if (by_ioctl) {
      part.bytes = static_cast<uint32_t>(line.copy(part.text, sizeof part.text, at));
      n = ::ioctl(fd, vfs::kControlIoctl, &part) == 0 ? static_cast<ssize_t>(part.bytes) : -1;
    } else {
      n = ::write(fd, line.data() + at, std::min<size_t>(line.size() - at, 64 << 10));
    }
    if (n < 0 && errno == EINTR) continue;
    if (n < 0) return Fail(FromErrno(errno, "writing to " + name));
    at += static_cast<size_t>(n);
  }
  std::move(close_file).Cancel();
  std::string text;
  std::optional<Result<ControlFields>> result;
  const int error = ReadInChild(fd, [&](std::string_view part) {
    text += part;
    for (size_t end; !result && (end = text.find('\n')) != std::string::npos; text.erase(0, end + 1)) {
      if (end == 0) continue;  // A keepalive.
      Result<ControlLine> answer = DecodeControlLine(std::string_view(text).substr(0, end));
      if (!answer || answer->kind == ControlLine::Kind::kError) {
        result.emplace(Fail(answer ? answer->error : answer.error()));
      } else if (answer->kind == ControlLine::Kind::kResult) {
        result.emplace(std::move(answer->fields));
      } else if (progress) {
        progress(answer->fields);
      }
    }
    return !result;
  });
  if (result) return *std::move(result);
  // After EIO, the handle belongs to an earlier process.
  if (error != 0 && error != EIO) return Fail(FromErrno(error, "reading from " + name));
  return Fail(Code::kInterrupted,
              fmt::format("the mount at {} stopped or restarted before the command finished", mount_point_));
}

}  // namespace curvefs::fs
