#include "mount/mount_point.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/statfs.h>
#include <unistd.h>

#include <cerrno>
#include <thread>

#include "base/private_path.h"
#include "mount/mount_report.h"
#include "mount/mounts.h"

namespace curvefs::mount {
namespace {

// Compares inodes as well as names, because a mount propagates to bind mounts of its parent directory.
bool PassesThrough(const std::string& path, const std::string& directory) {
  struct stat target{};
  const bool exists = ::stat(directory.c_str(), &target) == 0;
  bool found = false;
  (void)WalkPath(path, [&](const std::string& entry, const struct stat* st) -> Status {
    found = entry == directory ||
            (exists && st != nullptr && st->st_dev == target.st_dev && st->st_ino == target.st_ino);
    return found ? Code::kInterrupted : Code::kOk;
  });
  return found;
}

}  // namespace

Status CheckOutsideMount(std::string_view what, const std::string& path, const std::string& mount_point) {
  if (path.empty() || mount_point.empty() || !PassesThrough(path, mount_point)) return {};
  return {Code::kInvalid,
          std::string(what) + " " + path + " leads into the mount point " + mount_point +
              ", where the mount process cannot access it; choose a path outside the mount point"};
}

Status CheckDisjointFromMount(std::string_view what, const std::string& directory,
                              const std::string& mount_point) {
  RETURN_IF_ERROR(CheckOutsideMount(what, directory, mount_point));
  if (directory.empty() || mount_point.empty() || !PassesThrough(mount_point, directory)) return {};
  return {Code::kInvalid, "the mount point " + mount_point + " is inside " + std::string(what) + " " +
                              directory + "; choose a mount point outside it"};
}

Status CheckNotMounted(const std::string& mount_point) {
  const auto mount = FindMount(mount_point);
  if (!mount) return {};
  // Prefer the process table: statfs blocks while the process is stopped or its servers are unreachable.
  if (const auto process = MountProcess::Find(mount->device)) {
    constexpr auto kExitTime = std::chrono::seconds(1);  // for a process that has just been killed
    if (process->AwaitExit(kExitTime)) return {};
  } else if (struct statfs st{}; ::statfs(mount_point.c_str(), &st) != 0) {
    if (errno == ENOTCONN || errno == ECONNABORTED) return {};
  }
  if (!FindMount(mount_point)) return {};
  return {Code::kBusy, mount->source + " is already mounted at " + mount_point + "; run 'curvefs umount " +
                           mount_point + "' first, or choose a different mount point"};
}

MountPointLock::MountPointLock(const std::string& mount_point) {
  if (FindMount(mount_point)) return;  // opening a mounted root may block
  fd_ = ::open(mount_point.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  for (int i = 0; i < 200 && fd_ >= 0 && ::flock(fd_, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK; ++i)
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
}

MountPointLock::~MountPointLock() {
  if (fd_ >= 0) ::close(fd_);
}

}  // namespace curvefs::mount
