#include <poll.h>
#include <signal.h>
#include <sys/mount.h>
#include <sys/wait.h>
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <memory>
#include <string>
#include <thread>
#include <utility>

#include "cli/commands.h"
#include "config/values.h"
#include "fs/fs_dir.h"
#include "mount/mount_report.h"
#include "mount/mounts.h"

namespace curvefs::cli {
namespace {

constexpr std::string_view kName = "umount";

struct UmountArgs {
  std::string mount_point;
  bool lazy = false;
  bool force = false;  // ends what waits in the mount; by umount -f
  bool no_wait = false;
  std::string timeout = "0s";
};

// The way for those who are not root.
Status UmountByHelper(const std::string& mount_point, bool lazy) {
  pid_t pid = ::fork();
  if (pid < 0) return FromErrno(errno, "fork");
  if (pid == 0) {
    const char* flag = lazy ? "-uz" : "-u";
    ::execlp("fusermount3", "fusermount3", flag, "--", mount_point.c_str(), nullptr);
    std::_Exit(127);
  }
  int status = 0;
  while (::waitpid(pid, &status, 0) < 0 && errno == EINTR) {
  }
  if (WIFEXITED(status) && WEXITSTATUS(status) == 0) return {};
  if (WIFEXITED(status) && WEXITSTATUS(status) == 127) {
    return {Code::kNotPermitted,
            "only root may unmount without fusermount3, which is not installed (Debian package fuse3)"};
  }
  return {Code::kBusy, "fusermount3 could not unmount " + mount_point};
}

Status Detach(const std::string& mount_point, bool lazy, bool force) {
  const int flags = UMOUNT_NOFOLLOW | (lazy ? MNT_DETACH : 0) | (force ? MNT_FORCE : 0);
  if (::umount2(mount_point.c_str(), flags) == 0) return {};
  if (errno == EPERM) return UmountByHelper(mount_point, lazy);
  if (errno != EBUSY) return FromErrno(errno, "unmount " + mount_point);
  std::string users;
  for (const std::string& user : mount::UsersOf(mount_point, 5)) users += (users.empty() ? "" : ", ") + user;
  return {Code::kBusy, mount_point + " is in use" + (users.empty() ? "" : " by " + users) +
                           "; end that first, or use --lazy to take the mount away and let it end by itself"};
}

// Says on standard error, now and then, what the process is still waiting for.
class Waiting {
 public:
  explicit Waiting(const mount::MountProcess& process)
      : process_(process), began_(Clock::System().Steady()) {}
  ~Waiting() {
    if (on_terminal_ && told_) std::fprintf(stderr, "\n");
  }
  void Tell() {
    constexpr auto kPatience = std::chrono::seconds(5);  // after this long a person wants to know
    constexpr auto kEvery = std::chrono::seconds(30);    // in a log
    const SteadyTime now = Clock::System().Steady();
    if (now - began_ < kPatience || (told_ && !on_terminal_ && now - last_ < kEvery)) return;
    const std::string pid = std::to_string(process_.pid());
    std::string what = "waiting for process " + pid + " to store its data";
    if (const mount::MountProcess::State state = process_.Read(); state.waiting_objects > 0) {
      what = "waiting for uploads: " + std::to_string(state.waiting_objects) + " objects, " +
             config::RoundedSize(state.waiting_bytes) + " (to leave them for the next mount: kill -USR1 " +
             pid + ")";
    }
    if (what == last_text_ && (told_ || on_terminal_)) return;
    std::fprintf(stderr, on_terminal_ ? "\r\033[Kcurvefs umount: %s" : "curvefs umount: %s\n", what.c_str());
    told_ = true;
    last_ = now;
    last_text_ = what;
  }

 private:
  const mount::MountProcess& process_;
  const SteadyTime began_;
  const bool on_terminal_ = ::isatty(STDERR_FILENO) == 1;
  bool told_ = false;
  SteadyTime last_{};
  std::string last_text_;
};

// Returns when the process has ended, with how it went, or kTimedOut. A zero timeout means for ever.
Status AwaitEnd(const mount::MountProcess& process, const std::string& mount_point, Duration timeout) {
  constexpr int64_t kLookMs = 1000;
  const Clock& clock = Clock::System();
  const SteadyTime deadline = clock.Steady() + timeout;
  const std::string pid = std::to_string(process.pid());
  Waiting waiting(process);
  while (true) {
    int64_t wait_ms = kLookMs;
    if (timeout.count() > 0) {
      auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - clock.Steady()).count();
      if (left <= 0) {
        return {Code::kTimedOut,
                "process " + pid + " is still storing its data; it goes on in the background"};
      }
      wait_ms = std::min<int64_t>(wait_ms, left);
    }
    pollfd p{process.handle(), POLLIN, 0};
    int n = ::poll(&p, 1, static_cast<int>(wait_ms));
    if (n > 0) break;
    if (n < 0 && errno != EINTR) return FromErrno(errno, "poll");
    waiting.Tell();
  }
  const std::optional<Status> stored = process.Read().stored;
  if (stored && stored->ok()) return {};
  return {Code::kIo, mount_point + " is unmounted, but process " + pid +
                         (stored ? " could not store everything (" + stored->ToString() + ")"
                                 : " ended before all was stored") +
                         "; its log may say more. What had been fsynced is safe"};
}

// Lets the process leave its uploads to the next mount. Only once the mount is gone: while it is there the
// signal means nothing.
void LeaveUploads(const mount::MountProcess& process) {
  // Else it waits, which is no harm.
  process.Signal(SIGUSR1);
}

// Nobody is to be seen who serves the mount: he was killed, is in a container, or of an older version. Of a
// standalone one DIR/LOCK says more: it is held until all is stored, and left empty then.
Status AwaitLock(const mount::MountEntry& mount, Duration timeout) {
  constexpr auto kPause = std::chrono::milliseconds(100);
  if (mount.source.find("://") != mount.source.npos) return {};
  const auto user = fs::FsDir::LastUser(Disk::Posix(), mount.source);
  if (!user || user->mount_point != mount.mount_point) return {};
  const SteadyTime deadline = Clock::System().Steady() + timeout;
  for (;;) {
    auto lock = Disk::Posix().LockToRead(mount.source + "/LOCK");
    if (lock) break;
    if (lock.error().code() != Code::kBusy) return {};  // a read-only disk
    if (timeout.count() > 0 && Clock::System().Steady() >= deadline)
      return {Code::kTimedOut, "the process of " + mount.mount_point + " is still storing its data"};
    std::this_thread::sleep_for(kPause);
  }
  const auto left = fs::FsDir::LastUser(Disk::Posix(), mount.source);
  if (!left || left->pid != user->pid) return {};
  return {Code::kIo,
          mount.mount_point + " is unmounted, but process " + std::to_string(user->pid) +
              " had ended before all was stored; its log (by default " + mount.source +
              "/curvefs.log) may say why. What had been fsynced is safe; the next mount recovers by itself"};
}

Status Umount(const UmountArgs& args) {
  ASSIGN_OR_RETURN(Duration timeout, config::ParseDuration(args.timeout));
  const std::string mount_point = mount::AbsolutePath(args.mount_point);
  ASSIGN_OR_RETURN(const mount::MountEntry mount, mount::FindMount(mount_point));
  const auto process = mount::MountProcess::Find(mount.device);
  RETURN_IF_ERROR(Detach(mount_point, args.lazy, args.force));
  if (process && args.no_wait) LeaveUploads(*process);
  if (args.lazy || args.force) return {};
  // A bind mount, or one of several: the others go on.
  const auto mounts = mount::CurrentMounts();
  if (std::ranges::any_of(mounts, [&](const auto& m) { return m.device == mount.device; })) return {};
  if (process) return AwaitEnd(*process, mount_point, timeout);
  return args.no_wait ? Status() : AwaitLock(mount, timeout);
}

}  // namespace

// umount.fuse.curvefs MNT [-flnrv] [-t TYPE] [-N NAMESPACE]: how umount(8) calls it, and so systemd at the
// end.
int UmountHelperMain(int argc, char** argv) {
  constexpr int kExitUmountFailed = 32;
  UmountArgs args;
  for (int i = 1; i < argc; ++i) {
    const std::string_view arg = argv[i];
    if (arg.empty() || arg[0] != '-') {
      args.mount_point = arg;
    } else if (arg == "-t" || arg == "-N") {
      ++i;
    } else {
      args.lazy |= arg.find('l') != arg.npos;
      args.force |= arg.find('f') != arg.npos;
    }
  }
  const Status status = Umount(args);
  return status.ok() ? int{kExitOk} : Complain(kName, status, kExitUmountFailed);
}

void AddUmount(CLI::App& app, int* exit_code) {
  auto args = std::make_shared<UmountArgs>();
  CLI::App* command = app.add_subcommand("umount", "Unmount, and wait until everything is stored");
  command->add_option("MNT", args->mount_point, "The mount point")->required();
  command->add_flag(
      "--lazy", args->lazy,
      "Take the mount away at once; its process ends when the last open file is closed. Does not wait");
  command->add_flag(
      "--no-wait", args->no_wait,
      "With --writeback: do not wait for uploads; what waits on the cache disk is uploaded by the "
      "next mount. Data are made durable as ever");
  command
      ->add_option("--timeout", args->timeout,
                   "Wait no longer than this for the data to be stored; 0s: as long as it takes")
      ->capture_default_str();
  command->footer(
      "Without root it needs fusermount3 (Debian package fuse3).\n\n"
      "Examples:\n  curvefs umount /mnt\n  curvefs umount --lazy /mnt\n  curvefs umount --timeout 30s /mnt");
  command->callback([=] {
    Status status = Umount(*args);
    *exit_code = status.ok()
                     ? kExitOk
                     : Complain(kName, status, status.code() == Code::kInvalid ? kExitUsage : kExitFailed);
  });
}

}  // namespace curvefs::cli
