#include "client/mount/systemd.h"

#include <spawn.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <filesystem>
#include <fstream>
#include <string>

#include "common/base/descriptors.h"
#include "common/base/format.h"

namespace curvefs::mount {
namespace {

constexpr char kShutdownUnit[] =
#include "shutdown_unit.inc"
    ;

bool PathExists(const char* path) {
  return ::access(path, F_OK) == 0;
}

bool HasSystemd() {
  return PathExists("/run/systemd/system");
}

// Root in a container can see the host's /run, but is not expected to manage its units.
bool ManagesUnits() {
  std::error_code ignored;
  return HasSystemd() && ::geteuid() == 0 &&
         std::filesystem::equivalent("/proc/self/ns/mnt", "/proc/1/ns/mnt", ignored);
}

bool RunsInUnit(std::string_view slice, std::string_view suffix) {
  std::ifstream file("/proc/self/cgroup");
  for (std::string line; std::getline(file, line);) {
    if (line.contains(slice) && line.ends_with(suffix)) return true;
  }
  return false;
}

// Unlike system(3), it does not discard a pending SIGINT.
Status RunShellCommand(const std::string& command) {
  const char* argv[] = {"sh", "-c", command.c_str(), nullptr};
  posix_spawn_file_actions_t actions;
  ::posix_spawn_file_actions_init(&actions);
  CloseOtherDescriptorsOnSpawn(&actions);
  pid_t pid = 0;
  const int error = ::posix_spawn(&pid, "/bin/sh", &actions, nullptr, const_cast<char**>(argv), environ);
  ::posix_spawn_file_actions_destroy(&actions);
  if (error != 0) return FromErrno(error, "run /bin/sh");
  int status = -1;
  TEMP_FAILURE_RETRY(::waitpid(pid, &status, 0));
  return status == 0 ? Status() : Status(Code::kUnavailable, fmt::format("the command '{}' failed", command));
}

}  // namespace

bool SubscribeToShutdown(bool needs_network) {
  if (!needs_network && RunsInUnit("/system.slice/", ".mount")) return false;
  [[maybe_unused]] static const int kMarker = ::memfd_create("curvefs-shutdown", MFD_CLOEXEC);
  return true;
}

Status StartShutdownUnit() {
  if (!HasSystemd() || PathExists("/run/curvefs-shutdown")) return {};
  if (::geteuid() != 0)
    return {Code::kNotPermitted, "curvefs-shutdown.service is not active, and only root can start it"};
  // During the boot, the unit may be ordered after this mount.
  const std::string start = "systemctl start --no-block curvefs-shutdown.service";
  if (!ManagesUnits() || RunShellCommand(start + " 2>/dev/null").ok()) return {};
  const std::string path = "/run/systemd/system/curvefs-shutdown.service";
  const std::string temporary = fmt::format("{}.{}", path, ::getpid());
  if (!(std::ofstream(temporary) << kShutdownUnit << std::flush) || ::chmod(temporary.c_str(), 0644) != 0 ||
      std::rename(temporary.c_str(), path.c_str()) != 0)
    return FromErrno(errno, "write " + path);
  return RunShellCommand(start);
}

// A service keeps its processes, because systemd would otherwise consider it finished.
Status LeaveLoginSession(const std::vector<pid_t>& processes) {
  if (!ManagesUnits() || !RunsInUnit("/user.slice/", ".scope")) return {};
  return RunShellCommand(
      fmt::format("busctl --quiet --timeout=10 call org.freedesktop.systemd1 /org/freedesktop/systemd1 "
                  "org.freedesktop.systemd1.Manager StartTransientUnit 'ssa(sv)a(sa(sv))' "
                  "curvefs-mount-{}.scope fail 2 DefaultDependencies b false PIDs au {} {} 0",
                  ::getpid(), processes.size(), fmt::join(processes, " ")));
}

// Other users than root reach systemd only while D-Bus is running.
bool IsSystemStopping() {
  return HasSystemd() &&
         (RunShellCommand("systemctl is-system-running 2>/dev/null | grep -qx stopping").ok() ||
          PathExists("/run/curvefs-shutdown/stopping"));
}

}  // namespace curvefs::mount
