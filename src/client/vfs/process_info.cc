#include "client/vfs/process_info.h"

#include <fcntl.h>
#include <linux/limits.h>
#include <sys/syscall.h>
#include <sys/utsname.h>
#include <time.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdio>
#include <filesystem>
#include <fstream>
#include <sstream>
#include <string>

namespace curvefs::vfs {
namespace {

// Before Linux 5.7, reading /proc/PID/syscall waits for an execve(2), which may be waiting for this mount.
bool CanInspectSystemCalls() {
  utsname system{};
  std::pair<int, int> version;
  return ::uname(&system) == 0 &&
         std::sscanf(system.release, "%d.%d", &version.first, &version.second) == 2 &&
         version >= std::pair(5, 7);
}

// Returns the address of the path that a system call creates, or 0.
uint64_t AddressOfNewPath(long number, const std::array<uint64_t, 4>& arguments) {
  switch (number) {
#ifdef SYS_mkdir  // Newer architectures have only the calls that take a directory.
    case SYS_open:
      return (arguments[1] & O_CREAT) != 0 ? arguments[0] : 0;
    case SYS_creat:
    case SYS_mkdir:
    case SYS_mknod:
      return arguments[0];
    case SYS_link:
    case SYS_rename:
    case SYS_symlink:
#endif
    case SYS_mkdirat:
    case SYS_mknodat:
      return arguments[1];
    case SYS_openat:
      return (arguments[2] & O_CREAT) != 0 ? arguments[1] : 0;
    case SYS_symlinkat:
      return arguments[2];
    case SYS_linkat:
    case SYS_renameat:
    case SYS_renameat2:
      return arguments[3];
    default:
      return 0;
  }
}

}  // namespace

Caller Identify(Caller caller) {
  if (caller.uid != kUnknownId || caller.pid == 0) return caller;
  const std::string process = "/proc/" + std::to_string(caller.pid);
  std::error_code ignored;
  if (!std::filesystem::equivalent(process + "/ns/user", "/proc/self/ns/user", ignored)) return caller;
  Caller found = caller;
  std::ifstream status(process + "/status");
  for (std::string line; std::getline(status, line);) {
    // The last of the four IDs applies to files.
    std::sscanf(line.c_str(), "Uid: %*u %*u %*u %u", &found.uid);
    std::sscanf(line.c_str(), "Gid: %*u %*u %*u %u", &found.gid);
    // A thread of the kernel's NFS server appears as root, whichever user it acts for.
    if (line == "Kthread:\t0") return found;
  }
  return caller;
}

bool MayActAsOwner(const Caller& caller, const meta::Inode& inode, Capability instead) {
  if (caller.uid == 0 || caller.uid == inode.uid) return true;
  if (caller.groups) return false;
  if (caller.pid == 0) return true;  // The caller is in another pid namespace, so rely on the kernel's check.
  const std::string process = "/proc/" + std::to_string(caller.pid);
  uint64_t capabilities = 0;
  std::ifstream status(process + "/status");
  for (std::string line; std::getline(status, line);)
    if (line.starts_with("CapEff:")) capabilities = std::strtoull(line.c_str() + 7, nullptr, 16);
  if ((capabilities >> static_cast<int>(instead) & 1) == 0) return false;
  // A capability in a user namespace applies only to the users mapped into it; see user_namespaces(7).
  std::ifstream map(process + "/uid_map");
  for (uint64_t inside, outside, n; map >> inside >> outside >> n;)
    if (inode.uid >= outside && inode.uid < outside + n) return true;
  return false;
}

std::vector<uint32_t> GroupsOf(const Caller& caller) {
  std::vector<uint32_t> groups{caller.gid};
  if (caller.uid == kUnknownId) return groups;
  if (caller.groups) {
    groups.insert(groups.end(), caller.groups->begin(), caller.groups->end());
    return groups;
  }
  // FUSE does not pass supplementary groups. They are needed rarely enough to read them from /proc.
  std::ifstream status("/proc/" + std::to_string(caller.pid) + "/status");
  for (std::string line; std::getline(status, line);) {
    if (!line.starts_with("Groups:")) continue;
    std::istringstream numbers(line.substr(7));
    for (uint32_t gid; numbers >> gid;) groups.push_back(gid);
    break;
  }
  return groups;
}

bool InGroup(const Caller& caller, uint32_t gid) {
  const Caller user = Identify(caller);
  return user.uid == 0 || user.gid == gid || std::ranges::count(GroupsOf(user), gid) > 0;
}

// FUSE does not pass the intent of a lookup. See proc_pid_syscall(5) for the format.
bool IsCreatingName(const Caller& caller, std::string_view name) {
  if (caller.pid == 0 || caller.groups || !CanInspectSystemCalls()) return false;
  const std::string process = "/proc/" + std::to_string(caller.pid);
  std::string line = "running";  // The caller may not have gone to sleep yet.
  for (int attempt = 0; attempt < 1'000 && line == "running"; ++attempt) {
    if (attempt > 0) SleepFor(std::chrono::microseconds(100));
    std::ifstream file(process + "/syscall");
    if (!std::getline(file, line)) return false;
  }
  long number = -1;
  std::array<uint64_t, 4> arguments{};
  std::istringstream(line) >> number >> std::hex >> arguments[0] >> arguments[1] >> arguments[2] >>
      arguments[3];
  const uint64_t address = AddressOfNewPath(number, arguments);
  const int memory = address != 0 ? ::open((process + "/mem").c_str(), O_RDONLY | O_CLOEXEC) : -1;
  if (memory < 0) return false;
  // Only the pages of the path are read. The next one could be a mapping of a file in this mount.
  std::string path;
  for (char piece[256]; !path.contains('\0') && path.size() < PATH_MAX;) {
    const uint64_t at = address + path.size();
    const ssize_t n = ::pread(memory, piece, sizeof piece - at % sizeof piece, static_cast<off_t>(at));
    if (n <= 0) break;
    path.append(piece, static_cast<size_t>(n));
  }
  ::close(memory);
  path.resize(std::min(path.find('\0'), path.size()));
  while (path.ends_with('/')) path.pop_back();
  return path.substr(path.rfind('/') + 1) == name;
}

int64_t BootTimeNs() {
  timespec now{};
  ::clock_gettime(CLOCK_BOOTTIME, &now);
  return now.tv_sec * 1'000'000'000 + now.tv_nsec;
}

bool IsInContainer(const Caller& caller) {
  // The line has the id in the namespace of /proc, and one more for each namespace below it.
  const auto depth = [](const std::string& process) {
    std::ifstream status("/proc/" + process + "/status");
    std::string line;
    while (std::getline(status, line) && !line.starts_with("NSpid:")) line.clear();
    return std::ranges::count(line, '\t');
  };
  return caller.pid == 0 || depth(std::to_string(caller.pid)) != depth("self");
}

// The start time is field 22 of /proc/PID/stat; see proc_pid_stat(5).
std::optional<ProcessStart> StartOfProcess(uint32_t tid) {
  ProcessStart process;
  std::ifstream status("/proc/" + std::to_string(tid) + "/status");
  for (std::string key; process.pid == 0 && status >> key; std::getline(status, key)) {
    if (key == "Tgid:") status >> process.pid;
  }
  std::ostringstream stat;
  stat << std::ifstream("/proc/" + std::to_string(process.pid) + "/stat").rdbuf();
  std::istringstream fields(stat.str().substr(stat.str().rfind(')') + 1));  // Field 2 may contain spaces.
  std::string skipped;
  for (int field = 3; field < 22; ++field) fields >> skipped;
  int64_t ticks = 0;
  if (!(fields >> ticks)) return std::nullopt;
  process.boot_time_ns = ticks * (1'000'000'000 / ::sysconf(_SC_CLK_TCK));
  return process;
}

}  // namespace curvefs::vfs
