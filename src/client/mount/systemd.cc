#include "client/mount/systemd.h"

#include <absl/strings/ascii.h>
#include <absl/strings/str_replace.h>
#include <absl/strings/str_split.h>
#include <absl/time/time.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <map>
#include <string>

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

// Returns a path such as "/system.slice/cron.service", from the hierarchy that systemd manages.
std::string OwnCgroup() {
  std::ifstream file("/proc/self/cgroup");
  for (std::string line; std::getline(file, line);) {
    if ((line.starts_with("0::") || line.contains(":name=systemd:")) && line.contains(".slice/"))
      return line.substr(line.find('/'));
  }
  return "";
}

bool RunsInUnit(std::string_view slice, std::string_view suffix) {
  const std::string cgroup = OwnCgroup();
  return cgroup.contains(slice) && cgroup.ends_with(suffix);
}

// Returns the output of the command, including that of errors. system(3) would discard a pending SIGINT.
Result<std::string> RunShellCommand(const std::string& command) {
  FILE* pipe = ::popen((command + " 2>&1").c_str(), "re");
  if (pipe == nullptr) return Fail(FromErrno(errno, "run /bin/sh"));
  std::string output;
  for (int c; (c = std::fgetc(pipe)) != EOF;) output += static_cast<char>(c);
  absl::StripAsciiWhitespace(&output);
  if (::pclose(pipe) != 0) return Fail(Code::kUnavailable, output);
  return output;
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
  if (!ManagesUnits() || RunShellCommand(start)) return {};
  const std::string path = "/run/systemd/system/curvefs-shutdown.service";
  const std::string temporary = fmt::format("{}.{}", path, ::getpid());
  if (!(std::ofstream(temporary) << kShutdownUnit << std::flush) || ::chmod(temporary.c_str(), 0644) != 0 ||
      std::rename(temporary.c_str(), path.c_str()) != 0)
    return FromErrno(errno, "write " + path);
  return StatusOnly(RunShellCommand(start));
}

// A service keeps its processes, because systemd would otherwise consider it finished.
Status LeaveLoginSession(const std::vector<pid_t>& processes) {
  if (!ManagesUnits() || !RunsInUnit("/user.slice/", ".scope")) return {};
  return StatusOnly(RunShellCommand(
      fmt::format("busctl --quiet --timeout=10 call org.freedesktop.systemd1 /org/freedesktop/systemd1 "
                  "org.freedesktop.systemd1.Manager StartTransientUnit 'ssa(sv)a(sa(sv))' "
                  "curvefs-mount-{}.scope fail 2 DefaultDependencies b false PIDs au {} {} 0",
                  ::getpid(), processes.size(), fmt::join(processes, " "))));
}

StopPolicy GetStopPolicy() {
  StopPolicy policy;
  const char* manager = "--system";
  const std::string cgroup = HasSystemd() ? OwnCgroup() : "";
  // A unit of a user's own service manager is nested in user@UID.service.
  for (const std::string& unit : std::vector<std::string>(absl::StrSplit(cgroup, '/'))) {
    if (!(unit.ends_with(".service") || unit.ends_with(".scope")) || unit.contains('\'')) continue;
    const auto text = RunShellCommand(
        fmt::format("systemctl {} show -p KillMode,MainPID,TimeoutStopUSec -- '{}'", manager, unit));
    if (!text) break;
    std::map<std::string, std::string> settings = absl::StrSplit(*text, absl::ByAnyChar("=\n"));
    absl::Duration timeout = absl::InfiniteDuration();
    absl::ParseDuration(absl::StrReplaceAll(settings["TimeoutStopUSec"], {{"min", "m"}, {" ", ""}}),
                        &timeout);
    if (policy.timeout == Duration() || timeout < absl::FromChrono(policy.timeout))
      policy.timeout = absl::ToChronoNanoseconds(timeout);
    if (!unit.starts_with("user@")) {
      if (settings["KillMode"] == "mixed") policy.sole_recipient = std::atoi(settings["MainPID"].c_str());
      break;
    }
    manager = "--user";
  }
  return policy;
}

// Other users than root reach systemd only through D-Bus, which a shutdown may already have stopped.
bool IsSystemStopping() {
  if (!HasSystemd()) return false;
  if (PathExists("/run/curvefs-shutdown/stopping")) return true;
  const auto state = RunShellCommand("timeout 2 systemctl show --value -p SystemState");
  return state ? state->contains("stopping") : PathExists("/run/curvefs-shutdown");
}

}  // namespace curvefs::mount
