#include "common/base/descriptors.h"

#include <fcntl.h>
#include <sched.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <cstring>

namespace curvefs {
namespace {

// Returns a number that is above all open descriptors of the calling thread.
int DescriptorTableSize() {
  char status[1024] = {};
  if (const int fd = ::open("/proc/thread-self/status", O_RDONLY | O_CLOEXEC); fd >= 0) {
    (void)!::read(fd, status, sizeof status - 1);
    ::close(fd);
  }
  constexpr char kLabel[] = "\nFDSize:";
  const char* line = std::strstr(status, kLabel);
  return line != nullptr ? std::atoi(line + std::strlen(kLabel)) : 1 << 16;
}

}  // namespace

void CloseOtherDescriptorsOnSpawn(posix_spawn_file_actions_t* actions) {
  constexpr int kMargin = 1024;  // For the descriptors that other threads open until the process starts.
  const int end = DescriptorTableSize() + kMargin;
  for (int fd = STDERR_FILENO + 1; fd < end; ++fd) (void)::posix_spawn_file_actions_addclose(actions, fd);
}

void UnshareDescriptorsExcept(int a, int b) {
  constexpr long kCloseRange = 436;  // close_range(2) of Linux 5.9, which has one number everywhere.
  constexpr unsigned kCloseRangeUnshare = 2;
  const auto [low, high] = std::minmax(a, b);
  if (::syscall(kCloseRange, high + 1, ~0U, kCloseRangeUnshare) == 0) {
    if (low + 1 < high) ::syscall(kCloseRange, low + 1, high - 1, 0);
    if (low > 0) ::syscall(kCloseRange, 0, low - 1, 0);
  } else if (::unshare(CLONE_FILES) == 0) {
    for (int other = DescriptorTableSize(); other >= 0; --other) {
      if (other != a && other != b) ::close(other);
    }
  }
}

}  // namespace curvefs
