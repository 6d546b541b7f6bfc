#include "client/mount/mount_point.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/mount.h>
#include <sys/statfs.h>
#include <unistd.h>

#include <cerrno>
#include <fstream>
#include <thread>

#include "client/mount/mount_report.h"
#include "common/base/format.h"

namespace curvefs::mount {
namespace {

// Gives processes that have just been killed time to exit. Returns whether no process of `mount` is visible.
bool AwaitKilledProcesses(const fs::MountEntry& mount) {
  while (const auto process = MountProcess::Find(mount)) {
    if (!process->AwaitExit(std::chrono::seconds(1))) return false;
  }
  return true;
}

}  // namespace

void AbortOrphanedConnection(const fs::MountEntry& mount) {
  // Only a caller that sees the child can conclude that there is no supervisor.
  if (!MountProcess::Find(mount, MountProcess::Role::kWaitingChild) || MountProcess::Find(mount)) return;
  // The first way needs the file system fusectl, and the second needs privileges.
  const std::string minor = mount.device.substr(mount.device.find(':') + 1);
  if (std::ofstream("/sys/fs/fuse/connections/" + minor + "/abort") << 1 << std::flush) return;
  const int keep_mounted = ::open(mount.mount_point.c_str(), O_PATH | O_CLOEXEC);
  ::umount2(mount.mount_point.c_str(), MNT_FORCE | UMOUNT_NOFOLLOW);
  if (keep_mounted >= 0) ::close(keep_mounted);
}

Status CheckNotMounted(const std::string& mount_point) {
  const auto mount = fs::FindMount(mount_point);
  if (!mount) return {};
  // Prefer the process table: statfs blocks while the process is stopped or its servers are unreachable.
  if (AwaitKilledProcesses(*mount)) {
    AbortOrphanedConnection(*mount);
    struct statfs st{};
    if (::statfs(mount_point.c_str(), &st) != 0 && (errno == ENOTCONN || errno == ECONNABORTED)) return {};
  }
  if (!fs::FindMount(mount_point)) return {};
  return {Code::kBusy,
          fmt::format("{0} is already mounted at {1}; run 'curvefs umount {1}' first, or choose a "
                      "different mount point",
                      mount->source, mount_point)};
}

MountPointLock::MountPointLock(const std::string& mount_point) {
  if (fs::FindMount(mount_point)) return;  // opening a mounted root may block
  fd_ = ::open(mount_point.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  for (int i = 0; i < 200 && fd_ >= 0 && ::flock(fd_, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK; ++i)
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
}

MountPointLock::~MountPointLock() {
  if (fd_ >= 0) ::close(fd_);
}

}  // namespace curvefs::mount
