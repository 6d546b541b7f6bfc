#include "client/mount/mount_point.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/statfs.h>
#include <unistd.h>

#include <cerrno>
#include <thread>

#include "client/local_state/mount_table.h"
#include "client/mount/mount_report.h"
#include "common/base/format.h"

namespace curvefs::mount {

Status CheckNotMounted(const std::string& mount_point) {
  const auto mount = fs::FindMount(mount_point);
  if (!mount) return {};
  // Prefer the process table: statfs blocks while the process is stopped or its servers are unreachable.
  if (const auto process = MountProcess::Find(*mount)) {
    constexpr auto kExitTime = std::chrono::seconds(1);  // for a process that has just been killed
    if (process->AwaitExit(kExitTime)) return {};
  } else if (struct statfs st{}; ::statfs(mount_point.c_str(), &st) != 0) {
    if (errno == ENOTCONN || errno == ECONNABORTED) return {};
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
