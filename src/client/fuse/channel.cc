#include "client/fuse/channel.h"

#include <fcntl.h>
#include <linux/capability.h>
#include <poll.h>
#include <spawn.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <sys/vfs.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <climits>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fstream>
#include <vector>

#include "client/fuse/abi.h"
#include "client/fuse/passed_device.h"
#include "common/base/format.h"

namespace curvefs::fuse {
namespace {

// Returns whether the process can call mount(2): it is root, or a service with ambient CAP_SYS_ADMIN.
bool MayMount() {
  return ::geteuid() == 0 || ::prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_IS_SET, CAP_SYS_ADMIN, 0, 0) == 1;
}

constexpr char kDevice[] = "/dev/fuse";
constexpr char kFusermount[] = "fusermount3";

struct FlagName {
  std::string_view name;
  unsigned long set, clear;
};
constexpr FlagName kFlagNames[] = {
    {"ro", MS_RDONLY, 0},
    {"rw", 0, MS_RDONLY},
    {"nosuid", MS_NOSUID, 0},
    {"suid", 0, MS_NOSUID},
    {"nodev", MS_NODEV, 0},
    {"dev", 0, MS_NODEV},
    {"noexec", MS_NOEXEC, 0},
    {"exec", 0, MS_NOEXEC},
    {"nosymfollow", 256, 0},  // MS_NOSYMFOLLOW, which glibc lacks before version 2.33.
    {"sync", MS_SYNCHRONOUS, 0},
    {"async", 0, MS_SYNCHRONOUS},
    {"dirsync", MS_DIRSYNC, 0},
    {"noatime", MS_NOATIME, 0},
    {"atime", 0, MS_NOATIME},
    {"nodiratime", MS_NODIRATIME, 0},
    {"relatime", MS_RELATIME, MS_STRICTATIME},
    {"strictatime", MS_STRICTATIME, MS_RELATIME},
};

// Returns the argument of `fusermount3 -o`.
std::string FusermountOptions(const MountOptions& options) {
  std::string fsname;
  for (char c : options.fsname) {
    if (c == ',' || c == '\\') fsname += '\\';
    fsname += c;
  }
  std::string out = "fsname=" + fsname + ",subtype=curvefs";
  if (options.default_permissions) out += ",default_permissions";
  if (options.allow_other) out += ",allow_other";
  for (const FlagName& flag : kFlagNames)
    if (flag.set != 0 && (options.flags & flag.set)) out += "," + std::string(flag.name);
  return out;
}

// Runs fusermount3. It inherits the descriptor `inherit` as _FUSE_COMMFD, unless that is -1.
Status RunFusermount(const std::vector<std::string>& args, int inherit) {
  std::vector<char*> argv = {const_cast<char*>(kFusermount)};
  for (const std::string& arg : args) argv.push_back(const_cast<char*>(arg.c_str()));
  argv.push_back(nullptr);
  std::string comm = "_FUSE_COMMFD=" + std::to_string(inherit);
  std::vector<char*> envp = {comm.data()};
  for (char** e = environ; *e != nullptr; ++e) envp.push_back(*e);
  envp.push_back(nullptr);

  posix_spawn_file_actions_t actions;
  posix_spawn_file_actions_init(&actions);
  if (inherit >= 0) posix_spawn_file_actions_adddup2(&actions, inherit, inherit);  // Clears close-on-exec.
  pid_t pid;
  int error = posix_spawnp(&pid, kFusermount, &actions, nullptr, argv.data(), envp.data());
  posix_spawn_file_actions_destroy(&actions);
  if (error != 0)
    return {Code::kNotSupported, "cannot run fusermount3; install the package fuse3, or mount as root"};
  int status = 0;
  while (::waitpid(pid, &status, 0) < 0) {
    if (errno != EINTR) return FromErrno(errno, kFusermount);
  }
  if (status != 0) return {Code::kNotPermitted, "fusermount3 failed; see its output for the reason"};
  return {};
}

// Receives the /dev/fuse descriptor that fusermount3 opened.
Result<int> ReceiveDevice(int socket) {
  char byte;
  iovec iov{&byte, 1};
  alignas(cmsghdr) char control[CMSG_SPACE(sizeof(int))];
  msghdr message{};
  message.msg_iov = &iov;
  message.msg_iovlen = 1;
  message.msg_control = control;
  message.msg_controllen = sizeof control;
  ssize_t n;
  while ((n = ::recvmsg(socket, &message, MSG_CMSG_CLOEXEC)) < 0 && errno == EINTR) {
  }
  cmsghdr* header = n > 0 ? CMSG_FIRSTHDR(&message) : nullptr;
  if (header == nullptr || header->cmsg_type != SCM_RIGHTS || header->cmsg_len != CMSG_LEN(sizeof(int)))
    return Fail(Code::kIo, "fusermount3 exited without passing the /dev/fuse descriptor");
  int fd;
  std::memcpy(&fd, CMSG_DATA(header), sizeof fd);
  return fd;
}

Result<int> MountAsUser(const std::string& mountpoint, const MountOptions& options) {
  int pair[2];
  if (::socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) < 0)
    return Fail(FromErrno(errno, "socketpair"));
  Status status = RunFusermount({"-o", FusermountOptions(options), "--", mountpoint}, pair[1]);
  ::close(pair[1]);
  Result<int> fd = status.ok() ? ReceiveDevice(pair[0]) : Result<int>(Fail(status));
  ::close(pair[0]);
  return fd;
}

Result<int> MountAsRoot(const std::string& mountpoint, uint32_t rootmode, const MountOptions& options) {
  int fd = ::open(kDevice, O_RDWR | O_CLOEXEC);
  if (fd < 0)
    return Fail(FromErrno(errno, fmt::format("open {} (is the fuse kernel module loaded?)", kDevice)));
  char data[160];
  std::snprintf(data, sizeof data, "fd=%d,rootmode=%o,user_id=%u,group_id=%u,%sallow_other", fd,
                rootmode & S_IFMT, ::getuid(), ::getgid(),
                options.default_permissions ? "default_permissions," : "");
  if (::mount(options.fsname.c_str(), mountpoint.c_str(), "fuse.curvefs", options.flags, data) < 0) {
    Status status = FromErrno(errno, "mount on " + mountpoint);
    ::close(fd);
    return Fail(status);
  }
  return fd;
}

// Returns the st_dev of a mount, or 0 on failure. It must not cause a FUSE request, because this process may
// not be serving yet.
uint64_t DeviceOf(const std::string& mountpoint) {
  struct statx stx;
  if (::statx(AT_FDCWD, mountpoint.c_str(), AT_STATX_DONT_SYNC | AT_NO_AUTOMOUNT, 0, &stx) < 0) return 0;
  return makedev(stx.stx_dev_major, stx.stx_dev_minor);
}

// Returns another descriptor for the connection of `original`, or -1.
int CloneDevice(int original, int flags) {
  const int fd = ::open(kDevice, O_RDWR | O_CLOEXEC | flags);
  if (fd < 0) return -1;
  auto argument = static_cast<uint32_t>(original);
  if (::ioctl(fd, FUSE_DEV_IOC_CLONE, &argument) == 0) return fd;
  ::close(fd);
  return -1;
}

}  // namespace

// The probe is statfs, because stat may be served from the kernel's cache.
void RemoveDeadMount(const std::string& mountpoint) {
  struct statfs st;
  if (::statfs(mountpoint.c_str(), &st) == 0 || (errno != ENOTCONN && errno != ECONNABORTED)) return;
  if (MayMount())
    ::umount2(mountpoint.c_str(), MNT_DETACH | UMOUNT_NOFOLLOW);
  else
    (void)RunFusermount({"-u", "-z", "--", mountpoint}, -1).ok();
}

bool ApplyMountOption(std::string_view option, MountOptions* options) {
  if (option == "default_permissions") return true;
  if (option == "allow_other") return options->allow_other = true;
  if (option.starts_with("fsname=")) {
    options->fsname = option.substr(7);
    return true;
  }
  for (const FlagName& flag : kFlagNames) {
    if (option != flag.name) continue;
    options->flags = (options->flags & ~flag.clear) | flag.set;
    return true;
  }
  return false;
}

Result<std::unique_ptr<Channel>> Channel::Mount(const std::string& mountpoint, const MountOptions& options) {
  if (const int fd = options.passed_fd; fd >= 0)
    return Adopt({.main = fd}, mountpoint, DeviceOfConnection(fd), /*is_passed=*/true);
  RemoveDeadMount(mountpoint);
  char resolved[PATH_MAX];
  if (::realpath(mountpoint.c_str(), resolved) == nullptr) return Fail(FromErrno(errno, mountpoint));
  struct stat st;
  if (::stat(resolved, &st) < 0) return Fail(FromErrno(errno, mountpoint));
  if (!S_ISDIR(st.st_mode)) return Fail(Code::kNotDirectory, mountpoint + " is not a directory");
  ASSIGN_OR_RETURN(int fd,
                   MayMount() ? MountAsRoot(resolved, st.st_mode, options) : MountAsUser(resolved, options));
  return Adopt({.main = fd}, resolved, DeviceOf(resolved));
}

std::unique_ptr<Channel> Channel::Adopt(Devices devices, std::string mountpoint, uint64_t device,
                                        bool is_passed) {
  if (devices.blocking < 0) devices.blocking = CloneDevice(devices.main, 0);
  if (devices.nonblocking < 0 && devices.blocking >= 0)
    devices.nonblocking = CloneDevice(devices.main, O_NONBLOCK);
  std::unique_ptr<Channel> channel(new Channel(devices, std::move(mountpoint), device));
  channel->is_passed_ = is_passed;
  return channel;
}

Channel::Channel(Devices devices, std::string mountpoint, uint64_t device)
    : fd_(devices.main),
      blocking_(devices.blocking),
      nonblocking_(devices.nonblocking),
      mountpoint_(std::move(mountpoint)),
      device_(device) {}

std::unique_ptr<Channel> Channel::Over(int fd) {
  return std::unique_ptr<Channel>(new Channel({.main = fd}, "", 0));
}

Channel::~Channel() {
  CloseDevice();
}

void Channel::CloseDevice() {
  for (std::atomic<int>* own : {&nonblocking_, &blocking_, &fd_}) {
    if (const int fd = own->exchange(-1); fd >= 0) ::close(fd);
  }
}

Status Channel::Unmount(bool lazy) {
  if (mountpoint_.empty() || is_passed_) return {};
  if (uint64_t device = DeviceOf(mountpoint_); device != 0 && device != device_)
    return {};  // Another file system is now mounted there.
  // After the connection has ended, the kernel may reuse our device number for the next mount on this path.
  if (pollfd device{fd_, 0, 0}; device.fd < 0 || ::poll(&device, 1, 0) > 0) {
    RemoveDeadMount(mountpoint_);
    return {};
  }
  if (MayMount()) {
    if (::umount2(mountpoint_.c_str(), UMOUNT_NOFOLLOW | (lazy ? MNT_DETACH : 0)) == 0) return {};
    if (errno == EINVAL || errno == ENOENT) return {};  // Already unmounted.
    return FromErrno(errno, "unmount " + mountpoint_);
  }
  std::vector<std::string> args = {"-u"};
  if (lazy) args.push_back("-z");
  args.insert(args.end(), {"-q", "--", mountpoint_});
  Status status = RunFusermount(args, -1);
  if (status.code() == Code::kNotPermitted) return {Code::kBusy, mountpoint_ + " is in use"};
  return status;
}

void Channel::RaiseReadAhead(uint32_t kib) const {
  std::ofstream(fmt::format("/sys/class/bdi/{}:{}/read_ahead_kb", major(device_), minor(device_))) << kib;
}

}  // namespace curvefs::fuse
