// An LD_PRELOAD library that rejects the FUSE notifications that Linux 6.1, the kernel of Debian 12, lacks.
#include <linux/fuse.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>

extern "C" ssize_t writev(int fd, const iovec* iov, int count) {
  constexpr int kResend = 7, kIncEpoch = 8;
  fuse_out_header header{};
  if (count >= 1 && iov->iov_len == sizeof header) std::memcpy(&header, iov->iov_base, sizeof header);
  if (header.len == sizeof header && header.unique == 0 &&
      (header.error == kResend || header.error == kIncEpoch)) {
    errno = EINVAL;
    return -1;
  }
  return ::syscall(SYS_writev, fd, iov, count);
}
