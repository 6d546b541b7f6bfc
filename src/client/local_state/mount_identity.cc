#include "client/local_state/mount_identity.h"

#include <absl/strings/str_split.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <random>
#include <vector>

namespace curvefs::fs {
namespace {

constexpr size_t kIdentityFields = 6;  // machine/boot/namespace/pid/start/random

std::string ReadFirstLine(const std::string& path) {
  std::ifstream in(path);  // Files in /proc report a size of 0, so Disk cannot read them.
  std::string line;
  std::getline(in, line);
  return line;
}

std::string PidNamespace() {
  std::error_code ignored;
  std::string digits = std::filesystem::read_symlink("/proc/self/ns/pid", ignored);
  std::erase_if(digits, [](char c) { return c < '0' || c > '9'; });
  return digits;
}

// Returns the start time of a process in clock ticks since boot, or an empty string if it has exited.
std::string ProcessStartTime(const std::string& pid) {
  // The file of the whole process would sum the times of all its threads.
  const std::string stat = ReadFirstLine("/proc/" + pid + "/task/" + pid + "/stat");
  // The start time is field 22 (proc(5)). Field 2, the name in parentheses, may contain any character. A
  // zombie counts as exited.
  size_t at = stat.rfind(") ");
  if (at == std::string::npos || stat[at + 2] == 'Z') return {};
  const std::vector<std::string> from_third = absl::StrSplit(stat.substr(at + 2), ' ');
  return from_third.size() > 22 - 3 ? from_third[22 - 3] : "";
}

}  // namespace

std::string MountIdentity() {
  std::random_device device;
  const std::string pid = std::to_string(::getpid());
  return ReadFirstLine("/etc/machine-id") + "/" + ReadFirstLine("/proc/sys/kernel/random/boot_id") + "/" +
         PidNamespace() + "/" + pid + "/" + ProcessStartTime(pid) + "/" +
         std::to_string(uint64_t{device()} << 32 | device());
}

bool IsDeadMount(std::string_view identity) {
  const std::vector<std::string> parts = absl::StrSplit(std::string(identity), '/');
  if (parts.size() != kIdentityFields) return false;
  const std::string boot = ReadFirstLine("/proc/sys/kernel/random/boot_id");
  if (boot.empty() || parts[1].empty()) return false;
  // All processes of an earlier boot are dead. Without a machine id, it could also be another machine.
  if (parts[1] != boot)
    return !parts[0].empty() && parts[0] == ReadFirstLine("/etc/machine-id") && parts[2] == PidNamespace();
  // Pids are comparable only within one pid namespace.
  if (parts[2].empty() || parts[2] != PidNamespace()) return false;
  return ProcessStartTime(parts[3]) != parts[4];
}

}  // namespace curvefs::fs
