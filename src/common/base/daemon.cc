#include "common/base/daemon.h"

#include <fcntl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <filesystem>
#include <string>

#include "common/base/format.h"

namespace curvefs {
namespace {

bool WriteToPipe(int fd, std::string_view bytes) {
  while (!bytes.empty()) {
    ssize_t n = ::write(fd, bytes.data(), bytes.size());
    if (n < 0 && errno == EINTR) continue;
    if (n <= 0) return false;  // The parent has exited.
    bytes.remove_prefix(static_cast<size_t>(n));
  }
  return true;
}

// Returns the descriptors that the program inherited. All that it opens itself have FD_CLOEXEC.
std::vector<int> InheritedDescriptors() {
  std::vector<int> found;
  std::error_code ignored;
  for (const auto& entry : std::filesystem::directory_iterator("/proc/self/fd", ignored)) {
    const int fd = std::atoi(entry.path().filename().c_str());
    const int flags = ::fcntl(fd, F_GETFD);
    if (fd > STDERR_FILENO && flags >= 0 && (flags & FD_CLOEXEC) == 0) found.push_back(fd);
  }
  return found;
}

std::string ReadFromPipe(int fd) {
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

void Readiness::ReleaseInheritedDescriptors() {
  int null = ::open("/dev/null", O_RDWR | O_CLOEXEC);
  if (null >= 0) {
    ::dup2(null, STDIN_FILENO);
    ::dup2(null, STDOUT_FILENO);
    ::dup2(null, STDERR_FILENO);
    ::close(null);
  }
  for (const int fd : std::exchange(inherited_, {})) ::close(fd);
}

void Readiness::LeaveToChild() {
  if (fd_ < 0) return;
  ReleaseInheritedDescriptors();
  ::close(std::exchange(fd_, -1));
}

// The report on the pipe is the status code in one byte, followed by the message. kOk means ready.
bool Readiness::Ready() {
  if (fd_ < 0) return true;
  ReleaseInheritedDescriptors();
  const bool reported = WriteToPipe(fd_, std::string(1, static_cast<char>(Code::kOk)));
  ::close(std::exchange(fd_, -1));
  return reported;
}

void Readiness::Failed(const Status& status) {
  if (fd_ < 0) return;
  (void)WriteToPipe(fd_, static_cast<char>(status.code()) + status.message());
  ::close(std::exchange(fd_, -1));
}

void AllowManyOpenFiles() {
  constexpr rlim_t kEnough = 65'536;
  rlimit limit{};
  if (::getrlimit(RLIMIT_NOFILE, &limit) != 0 || limit.rlim_cur >= kEnough) return;
  limit.rlim_cur = std::min(limit.rlim_max, kEnough);
  (void)::setrlimit(RLIMIT_NOFILE, &limit);  // On failure, the caches hold fewer files open.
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
      Readiness readiness(ends[1], InheritedDescriptors());
      code = child(readiness);
    }
    std::exit(code);
  }
  ::close(ends[1]);
  std::string report = ReadFromPipe(ends[0]);
  ::close(ends[0]);
  if (report.empty()) {
    int status = 0;
    (void)::waitpid(pid, &status, 0);
    return {Code::kIo, "the background process exited before it was ready" +
                           (WIFSIGNALED(status) ? fmt::format(" (killed by signal {})", WTERMSIG(status))
                                                : std::string())};
  }
  if (report[0] == static_cast<char>(Code::kOk)) return {};
  (void)::waitpid(pid, nullptr, 0);
  return {static_cast<Code>(report[0]), report.substr(1)};
}

void ReserveStandardDescriptors() {
  for (int fd; (fd = ::open("/", O_PATH | O_CLOEXEC)) >= 0;) {
    if (fd <= STDERR_FILENO) continue;
    ::close(fd);
    return;
  }
}

}  // namespace curvefs
