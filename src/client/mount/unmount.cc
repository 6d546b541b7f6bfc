#include "client/mount/unmount.h"

#include <signal.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <optional>
#include <thread>

#include "client/local_state/fs_dir.h"
#include "client/local_state/mount_table.h"
#include "client/mount/mount_point.h"
#include "client/mount/mount_report.h"
#include "common/base/format.h"

namespace curvefs::mount {
namespace {

Status DetachWithFusermount(const std::string& mount_point, bool lazy) {
  const pid_t pid = ::fork();
  if (pid < 0) return FromErrno(errno, "fork");
  if (pid == 0) {
    ::execlp("fusermount3", "fusermount3", lazy ? "-uz" : "-u", "--", mount_point.c_str(), nullptr);
    std::_Exit(127);
  }
  int status = 0;
  while (::waitpid(pid, &status, 0) < 0 && errno == EINTR) {
  }
  if (WIFEXITED(status) && WEXITSTATUS(status) == 0) return {};
  if (WIFEXITED(status) && WEXITSTATUS(status) == 127) {
    return {Code::kNotPermitted,
            fmt::format("cannot unmount {} without root because fusermount3 is not installed; install the "
                        "package fuse3",
                        mount_point)};
  }
  return {Code::kBusy, fmt::format("fusermount3 could not unmount {}", mount_point)};
}

Status DetachMountPoint(const std::string& mount_point, const UnmountOptions& options) {
  const int flags = UMOUNT_NOFOLLOW | (options.lazy ? MNT_DETACH : 0) | (options.force ? MNT_FORCE : 0);
  // A killed process holds the mount until its last request has been answered. After Ctrl-C, so does the
  // child of a command such as `curvefs trace`.
  const SteadyTime deadline = Clock::System().Steady() + std::chrono::seconds(2);
  const auto pause = [&] {
    std::this_thread::sleep_for(std::chrono::milliseconds(50));
    return Clock::System().Steady() < deadline;
  };
  int error = 0;
  do {
    error = ::umount2(mount_point.c_str(), flags) == 0 ? 0 : errno;
  } while (error == EBUSY && pause());
  if (error == 0) return {};
  if (error == EPERM) {
    // fusermount3 prints each failure, so it gets only one attempt.
    while (!options.lazy && !fs::ProcessesUsing(mount_point, 1).empty() && pause()) {
    }
    return DetachWithFusermount(mount_point, options.lazy);
  }
  if (error != EBUSY) return FromErrno(error, "unmount " + mount_point);
  const auto users = fs::ProcessesUsing(mount_point, 5);
  return {Code::kBusy,
          fmt::format("{} is in use{}{}; stop the processes that use it, or detach it with --lazy",
                      mount_point, users.empty() ? "" : " by ", fmt::join(users, ", "))};
}

// Identifies the superblock with this device number, even if the number is reused. Returns 0 if there is
// none.
uint64_t SuperblockId(const std::string& device) {
  struct stat st{};
  return ::stat(("/sys/class/bdi/" + device).c_str(), &st) == 0 ? st.st_ino : 0;
}

// Any user can retain a copy of the mount in a new mount namespace, and the process then never exits.
Status AwaitSuperblock(uint64_t id, const fs::MountEntry& mount, const MountProcess& process) {
  const SteadyTime deadline = Clock::System().Steady() + std::chrono::seconds(10);
  while (id != 0 && SuperblockId(mount.device) == id && !process.AwaitExit(std::chrono::milliseconds(100))) {
    if (Clock::System().Steady() < deadline) continue;
    return {Code::kBusy,
            fmt::format("{0} is unmounted, but process {1} still serves a copy of the mount, for example in "
                        "another mount namespace; to disconnect its users, run 'kill {1}' twice",
                        mount.mount_point, process.pid())};
  }
  return {};
}

// Waits until the process exits, and returns whether it stored all data.
Status AwaitMountProcess(const MountProcess& process, const std::string& mount_point,
                         const UnmountOptions& options) {
  constexpr Duration kProgressInterval = std::chrono::seconds(1);
  const Clock& clock = Clock::System();
  // A thread that is stuck on a hung disk prevents the exit of a process that has finished its work.
  constexpr Duration kExitTimeout = std::chrono::seconds(20);
  const SteadyTime deadline = clock.Steady() + options.timeout;
  for (SteadyTime working_at = clock.Steady(); clock.Steady() - working_at < kExitTimeout;) {
    const Duration left = options.timeout.count() > 0 ? deadline - clock.Steady() : kProgressInterval;
    if (left <= Duration()) {
      return {Code::kTimedOut,
              fmt::format("{} is unmounted, but process {} is still storing its data in the background",
                          mount_point, process.pid())};
    }
    if (process.AwaitExit(std::min(left, kProgressInterval))) break;
    const MountProcess::State state = process.Read();
    if (!state.stored) working_at = clock.Steady();
    if (options.progress) options.progress({process.pid(), state.waiting_objects, state.waiting_bytes});
  }
  const std::optional<Status> stored = process.Read().stored;
  if (stored && stored->ok()) return {};
  return {Code::kIo,
          fmt::format("{} is unmounted, but process {} {}; see its log. Data that was fsynced is safe",
                      mount_point, process.pid(),
                      stored ? fmt::format("could not store all data ({})", *stored)
                             : "exited before all data was stored")};
}

// The fallback when the mount's process is not visible, because it was killed or runs in a container. A
// standalone mount holds DIR/LOCK until it has stored all data, and then empties the file.
Status AwaitDirectoryLock(const fs::MountEntry& mount, Duration timeout) {
  constexpr auto kLockPollInterval = std::chrono::milliseconds(100);
  if (mount.source.contains("://")) return {};
  const auto holder = fs::FsDir::ReadLockHolder(Disk::Posix(), mount.source);
  if (!holder || holder->mount_point != mount.mount_point) return {};
  const SteadyTime deadline = Clock::System().Steady() + timeout;
  for (;;) {
    auto lock = Disk::Posix().LockShared(mount.source + "/LOCK");
    if (lock) break;
    if (lock.error().code() != Code::kBusy) return {};  // For example, the disk is read-only.
    if (timeout.count() > 0 && Clock::System().Steady() >= deadline) {
      return {Code::kTimedOut,
              fmt::format("{} is unmounted, but its process is still storing its data", mount.mount_point)};
    }
    std::this_thread::sleep_for(kLockPollInterval);
  }
  const auto remaining = fs::FsDir::ReadLockHolder(Disk::Posix(), mount.source);
  if (!remaining || remaining->pid != holder->pid) return {};
  return {Code::kIo,
          fmt::format("{} is unmounted, but process {} exited before all data was stored; see its log "
                      "(by default {}/curvefs.log). Data that was fsynced is safe, and the next mount "
                      "recovers automatically",
                      mount.mount_point, holder->pid, mount.source)};
}

}  // namespace

Status Unmount(const std::string& path, const UnmountOptions& options) {
  const std::string mount_point = fs::AbsolutePath(path);
  ASSIGN_OR_RETURN(const fs::MountEntry mount, fs::FindMount(mount_point));
  const auto process = MountProcess::Find(mount);
  if (!process) AbortOrphanedConnection(mount);
  const uint64_t superblock = SuperblockId(mount.device);
  RETURN_IF_ERROR(DetachMountPoint(mount_point, options));
  // The process ignores SIGUSR1 while it is mounted, so the signal must follow the detach. If it is lost, the
  // process only finishes its uploads.
  if (process && options.skip_uploads) process->Signal(SIGUSR1);
  if (options.lazy || options.force) return {};
  // The process continues to run if it serves another mount point, such as a bind mount.
  const auto mounts = fs::CurrentMounts();
  if (std::ranges::any_of(mounts, [&](const auto& m) { return m.device == mount.device; })) return {};
  if (process && options.timeout.count() == 0) RETURN_IF_ERROR(AwaitSuperblock(superblock, mount, *process));
  if (process) return AwaitMountProcess(*process, mount_point, options);
  return options.skip_uploads ? Status() : AwaitDirectoryLock(mount, options.timeout);
}

}  // namespace curvefs::mount
