#include "client/vfs/process_info.h"

#include <time.h>
#include <unistd.h>

#include <algorithm>
#include <fstream>
#include <sstream>
#include <string>

namespace curvefs::vfs {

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
  return caller.uid == 0 || caller.gid == gid || std::ranges::count(GroupsOf(caller), gid) > 0;
}

int64_t BootTimeNs() {
  timespec now{};
  ::clock_gettime(CLOCK_BOOTTIME, &now);
  return now.tv_sec * 1'000'000'000 + now.tv_nsec;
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
