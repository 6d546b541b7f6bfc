// An LD_PRELOAD library that hides from a mount the FUSE features and system calls that the Linux version in
// E2E_KERNEL lacks. It does not imitate the internal behavior of that kernel.
#include <dlfcn.h>
#include <linux/fuse.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <sys/uio.h>
#include <sys/utsname.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdarg>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <initializer_list>
#include <utility>

#define REAL(name) static const auto real = reinterpret_cast<decltype(&name)>(::dlsym(RTLD_NEXT, #name))

namespace {

// Versions are written as 100 * major + minor.
const int kVersion = [] {
  int major = 0, minor = 0;
  std::sscanf(std::getenv("E2E_KERNEL"), "%d.%d", &major, &minor);
  return 100 * major + minor;
}();

// `added` has pairs of a number and the version that introduced it.
bool Lacks(long number, std::initializer_list<std::pair<long, int>> added) {
  return std::ranges::any_of(added,
                             [&](auto entry) { return entry.first == number && kVersion < entry.second; });
}

bool IsFuseDevice(int fd) {
  struct stat st{};
  return ::fstat(fd, &st) == 0 && st.st_rdev == makedev(10, 229);
}

void MaskOffer(fuse_init_in* offer) {
  constexpr struct {
    int version;
    uint32_t minor, flag_count;
  } kKernels[] = {{418, 27, 22}, {515, 34, 30}, {601, 37, 34}};
  for (const auto& kernel : kKernels) {
    if (kernel.version != kVersion) continue;
    const uint64_t mask = (uint64_t{1} << kernel.flag_count) - 1;
    offer->minor = std::min(offer->minor, kernel.minor);
    offer->flags &= static_cast<uint32_t>(mask);
    offer->flags2 &= static_cast<uint32_t>(mask >> 32);
    return;
  }
  std::abort();
}

}  // namespace

extern "C" ssize_t read(int fd, void* out, size_t size) {
  REAL(read);
  constexpr int kStatx = 52, kCopyFileRange64 = 53;
  const ssize_t n = real(fd, out, size);
  auto* header = static_cast<fuse_in_header*>(out);
  if (std::cmp_less(n, sizeof *header) || header->len != n || !IsFuseDevice(fd)) return n;
  if (header->opcode == FUSE_INIT) MaskOffer(reinterpret_cast<fuse_init_in*>(header + 1));
  if (Lacks(header->opcode, {{FUSE_WRITE, 502}}))
    reinterpret_cast<fuse_write_in*>(header + 1)->write_flags &= ~FUSE_WRITE_KILL_SUIDGID;
  // The mount replies to an unknown opcode with ENOSYS.
  if (Lacks(header->opcode,
            {{FUSE_COPY_FILE_RANGE, 420}, {FUSE_TMPFILE, 601}, {kStatx, 606}, {kCopyFileRange64, 618}}))
    header->opcode = 1000;
  return n;
}

extern "C" ssize_t writev(int fd, const iovec* iov, int count) {
  REAL(writev);
  constexpr int kResend = 7, kIncEpoch = 8;
  const auto* header = count >= 1 && iov->iov_len == sizeof(fuse_out_header)
                           ? static_cast<fuse_out_header*>(iov->iov_base)
                           : nullptr;
  if (header != nullptr && header->unique == 0 && IsFuseDevice(fd)) {
    if (Lacks(header->error, {{kResend, 609}, {kIncEpoch, 616}})) return errno = EINVAL, -1;
    // The last field has the flag FUSE_EXPIRE_ONLY.
    if (Lacks(header->error, {{FUSE_NOTIFY_INVAL_ENTRY, 602}}))
      static_cast<uint32_t*>(iov[1].iov_base)[3] = 0;
  }
  return real(fd, iov, count);
}

extern "C" long syscall(long number, ...) {
  REAL(syscall);
  constexpr long kFirstOfLinux5 = 424;
  if (kVersion < 500 && number >= kFirstOfLinux5) return errno = ENOSYS, -1;
  va_list list;
  va_start(list, number);
  long a[6];
  for (long& argument : a) argument = va_arg(list, long);
  va_end(list);
  return real(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}

extern "C" int statx(int dir, const char* path, int flags, unsigned mask, struct statx* out) {
  REAL(statx);
  constexpr uint64_t kMountRoot = 0x2000;
  const int result = real(dir, path, flags, mask, out);
  if (result == 0 && kVersion < 508) out->stx_attributes &= out->stx_attributes_mask &= ~kMountRoot;
  return result;
}

extern "C" int uname(utsname* out) {
  REAL(uname);
  const int result = real(out);
  std::snprintf(out->release, sizeof out->release, "%d.%d.0", kVersion / 100, kVersion % 100);
  return result;
}
