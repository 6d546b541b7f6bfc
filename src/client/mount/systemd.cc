#include "client/mount/systemd.h"

#include <absl/cleanup/cleanup.h>
#include <absl/strings/ascii.h>
#include <absl/strings/str_replace.h>
#include <fcntl.h>
#include <mntent.h>
#include <spawn.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <filesystem>
#include <fstream>

#include "common/base/descriptors.h"
#include "common/base/format.h"

namespace curvefs::mount {
namespace {

bool AnyLine(const char* path, const auto& matches) {
  std::ifstream file(path);
  for (std::string line; std::getline(file, line);) {
    if (matches(line)) return true;
  }
  return false;
}

bool RunsInMountUnit() {
  return AnyLine("/proc/self/cgroup", [](const std::string& line) { return line.ends_with(".mount"); });
}

// systemd orders such a mount before the network, so the opposite order would form a cycle.
bool IsLocalInFstab(const std::string& mount_point) {
  FILE* fstab = ::setmntent("/etc/fstab", "r");
  if (fstab == nullptr) return false;
  const absl::Cleanup close = [fstab] { ::endmntent(fstab); };
  while (const mntent* entry = ::getmntent(fstab)) {
    if (entry->mnt_dir == mount_point || entry->mnt_dir == mount_point + "/")
      return ::hasmntopt(entry, "_netdev") == nullptr;
  }
  return false;
}

// The kernel does not store the option. systemd reads it from this table of libmount.
Status RecordNetdevOption(const SystemdMount& mount) {
  constexpr char kTable[] = "/run/mount/utab";
  const auto escape = [](const std::string& text) {
    return absl::StrReplaceAll(text, {{" ", "\\040"}, {"\t", "\\011"}, {"\n", "\\012"}, {"\\", "\\134"}});
  };
  const std::string entry =
      fmt::format("SRC={} TARGET={} ROOT=/ OPTS=_netdev", escape(mount.source), escape(mount.mount_point));
  const int lock = ::open("/run/mount/utab.lock", O_RDONLY | O_CREAT | O_CLOEXEC, 0600);
  if (lock < 0) return FromErrno(errno, "open /run/mount/utab.lock");
  const absl::Cleanup unlock = [lock] { ::close(lock); };
  if (::flock(lock, LOCK_EX) != 0) return FromErrno(errno, "lock /run/mount/utab.lock");
  if (AnyLine(kTable, [&](const std::string& line) { return line == entry; })) return {};
  if (!(std::ofstream(kTable, std::ios::app) << entry << std::endl) || ::chmod(kTable, 0644) != 0)
    return FromErrno(errno, "write /run/mount/utab");
  return {};
}

// Follows "String Escaping for Inclusion in Unit Names" in systemd.unit(5).
std::string MountUnitName(const std::string& mount_point) {
  std::string name;
  for (const unsigned char c : mount_point.substr(1)) {
    const bool plain = absl::ascii_isalnum(c) || c == '_' || c == ':' || (c == '.' && !name.empty());
    name += c == '/' ? "-" : plain ? std::string(1, static_cast<char>(c)) : fmt::format("\\x{:02x}", c);
  }
  return name + ".mount";
}

// Moves the processes into a scope unit. Units stop in the reverse of the order that Before and After state.
Status StartScope(const SystemdMount& mount, bool after_network) {
  std::vector<std::string> command{"busctl", "--quiet", "--timeout=10", "--", "call"};
  const auto add = [&](std::initializer_list<std::string> more) { command.insert(command.end(), more); };
  add({"org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"});
  add({"StartTransientUnit", "ssa(sv)a(sa(sv))", fmt::format("curvefs-mount-{}.scope", ::getpid()), "fail"});
  add({/*properties=*/after_network ? "3" : "2", "Before", "as", "1", MountUnitName(mount.mount_point)});
  if (after_network) add({"After", "as", "2", "network.target", "remote-fs-pre.target"});
  add({"PIDs", "au", std::to_string(mount.processes.size())});
  for (const pid_t pid : mount.processes) add({std::to_string(pid)});
  add({/*auxiliary_units=*/"0"});

  std::vector<char*> argv;
  for (std::string& argument : command) argv.push_back(argument.data());
  argv.push_back(nullptr);
  posix_spawn_file_actions_t actions;
  ::posix_spawn_file_actions_init(&actions);
  CloseOtherDescriptorsOnSpawn(&actions);
  pid_t pid = 0;
  const int error = ::posix_spawnp(&pid, argv[0], &actions, nullptr, argv.data(), environ);
  ::posix_spawn_file_actions_destroy(&actions);
  if (error != 0) return FromErrno(error, "run busctl");
  int status = -1;
  TEMP_FAILURE_RETRY(::waitpid(pid, &status, 0));
  return status == 0 ? Status() : Status(Code::kUnavailable, "busctl could not create a scope unit");
}

}  // namespace

Status RegisterWithSystemd(const SystemdMount& mount) {
  std::error_code ignored;
  if (::geteuid() != 0 || ::access("/run/systemd/system", F_OK) != 0 ||
      !std::filesystem::equivalent("/proc/self/ns/mnt", "/proc/1/ns/mnt", ignored))
    return {};
  if (RunsInMountUnit()) return {};
  const bool after_network = mount.needs_network && !IsLocalInFstab(mount.mount_point);
  if (after_network) RETURN_IF_ERROR(RecordNetdevOption(mount));
  // A service keeps its processes, because systemd would otherwise consider it finished.
  const bool in_session = AnyLine("/proc/self/cgroup", [](const std::string& line) {
    return line.contains("/user.slice/") && line.ends_with(".scope");
  });
  if (in_session && !mount.processes.empty()) RETURN_IF_ERROR(StartScope(mount, after_network));
  if (after_network == mount.needs_network) return {};
  return {Code::kInvalid, "its line in /etc/fstab lacks the option _netdev"};
}

bool IsUnmountingForShutdown() {
  return RunsInMountUnit() && std::system(R"sh([ "$(systemctl is-system-running)" = stopping ])sh") == 0;
}

}  // namespace curvefs::mount
