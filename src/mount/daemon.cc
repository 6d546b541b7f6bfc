#include "mount/daemon.h"

#include <fcntl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <filesystem>
#include <string>

namespace curvefs::mount {
namespace {

bool WriteAll(int fd, std::string_view bytes) {
  while (!bytes.empty()) {
    ssize_t n = ::write(fd, bytes.data(), bytes.size());
    if (n < 0 && errno == EINTR) continue;
    if (n <= 0) return false;  // the parent has gone: nobody is left to be told
    bytes.remove_prefix(static_cast<size_t>(n));
  }
  return true;
}

// Descriptors that are left open for whatever is started; our own are not.
std::vector<int> Inherited() {
  std::vector<int> found;
  std::error_code ignored;
  for (const auto& entry : std::filesystem::directory_iterator("/proc/self/fd", ignored)) {
    const int fd = std::atoi(entry.path().filename().c_str());
    const int flags = ::fcntl(fd, F_GETFD);
    if (fd > STDERR_FILENO && flags >= 0 && (flags & FD_CLOEXEC) == 0) found.push_back(fd);
  }
  return found;
}

std::string ReadAll(int fd) {
  std::string all;
  char buffer[4096];
  while (true) {
    ssize_t n = ::read(fd, buffer, sizeof buffer);
    if (n < 0 && errno == EINTR) continue;
    if (n <= 0) return all;
    all.append(buffer, static_cast<size_t>(n));
  }
}

}  // namespace

Readiness::~Readiness() {
  if (fd_ >= 0) ::close(fd_);
}

// On the pipe: one byte, the code, and the message. Code kOk means ready.
bool Readiness::Ready() {
  if (fd_ < 0) return true;
  int null = ::open("/dev/null", O_RDWR | O_CLOEXEC);
  if (null >= 0) {
    ::dup2(null, STDIN_FILENO);
    ::dup2(null, STDOUT_FILENO);
    ::dup2(null, STDERR_FILENO);
    ::close(null);
  }
  for (const int fd : std::exchange(inherited_, {})) ::close(fd);
  const bool told = WriteAll(fd_, std::string(1, static_cast<char>(Code::kOk)));
  ::close(std::exchange(fd_, -1));
  return told;
}

void Readiness::Failed(const Status& status) {
  if (fd_ < 0) return;
  (void)WriteAll(fd_, static_cast<char>(status.code()) + status.message());
  ::close(std::exchange(fd_, -1));
}

void AllowManyOpenFiles() {
  constexpr rlim_t kEnough = 65'536;
  rlimit limit{};
  if (::getrlimit(RLIMIT_NOFILE, &limit) != 0 || limit.rlim_cur >= kEnough) return;
  limit.rlim_cur = std::min(limit.rlim_max, kEnough);
  (void)::setrlimit(RLIMIT_NOFILE, &limit);  // else the caches keep fewer open
}

Status RunInBackground(const std::function<int(Readiness&)>& child) {
  int ends[2];
  if (::pipe2(ends, O_CLOEXEC) != 0) return FromErrno(errno, "pipe");
  pid_t pid = ::fork();
  if (pid < 0) {
    Status failed = FromErrno(errno, "fork");
    ::close(ends[0]);
    ::close(ends[1]);
    return failed;
  }
  if (pid == 0) {
    ::close(ends[0]);
    ::setsid();
    // A busy working directory would keep another file system from being unmounted.
    if (::chdir("/") != 0) std::_Exit(1);
    int code;
    {
      Readiness readiness(ends[1], Inherited());
      code = child(readiness);
    }
    std::exit(code);
  }
  ::close(ends[1]);
  std::string report = ReadAll(ends[0]);
  ::close(ends[0]);
  if (report.empty()) {
    int status = 0;
    (void)::waitpid(pid, &status, 0);
    return {Code::kIo,
            "the process in the background ended before it was ready" +
                (WIFSIGNALED(status) ? ", by signal " + std::to_string(WTERMSIG(status)) : std::string())};
  }
  if (report[0] == static_cast<char>(Code::kOk)) return {};
  (void)::waitpid(pid, nullptr, 0);
  return {static_cast<Code>(report[0]), report.substr(1)};
}

}  // namespace curvefs::mount
