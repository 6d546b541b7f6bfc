#include "client/fuse/passed_device.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include <cerrno>
#include <fstream>
#include <string>

#include "common/base/format.h"

namespace curvefs::fuse {

Status PreparePassedDevice(int fd) {
  const auto refuse = [fd](std::string_view why) {
    return Status(Code::kInvalid, fmt::format("cannot serve /dev/fd/{}: {}", fd, why));
  };
  if (fd <= STDERR_FILENO) return refuse("it is a standard stream; pass the descriptor as 3 or higher");
  struct stat st{};
  if (::fstat(fd, &st) != 0)
    return refuse("the descriptor is not open; the helper must let this process inherit it");
  const int flags = ::fcntl(fd, F_GETFL);
  if (!S_ISCHR(st.st_mode) || st.st_rdev != makedev(10, 229) || (flags & O_ACCMODE) != O_RDWR)
    return refuse("the descriptor must be /dev/fuse, opened for reading and writing");
  // mount(2) has queued the INIT request.
  pollfd device{fd, POLLIN, 0};
  if (::poll(&device, 1, 0) < 0) return FromErrno(errno, "poll /dev/fuse");
  if ((device.revents & POLLERR) != 0) return refuse("it is not mounted; the helper must mount it first");
  if ((device.revents & POLLIN) == 0)
    return refuse("another process has already served it; unmount and mount again");
  if (::fcntl(fd, F_SETFL, flags & ~O_NONBLOCK) != 0 || ::fcntl(fd, F_SETFD, FD_CLOEXEC) != 0)
    return FromErrno(errno, "set the flags of /dev/fuse");
  return {};
}

uint64_t DeviceOfConnection(int fd) {
  std::ifstream info(fmt::format("/proc/self/fdinfo/{}", fd));
  for (std::string word; info >> word;) {
    // The kernel's own encoding has 20 bits for the minor number.
    if (uint32_t device = 0; word == "fuse_connection:" && info >> device)
      return makedev(device >> 20, device & 0xfffff);
  }
  return 0;
}

}  // namespace curvefs::fuse
