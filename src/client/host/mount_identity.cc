#include "client/host/mount_identity.h"

#include <unistd.h>

#include <array>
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
  std::array<char, 128> target{};
  const ssize_t n = ::readlink("/proc/self/ns/pid", target.data(), target.size());
  if (n <= 0) return {};
  std::string digits;
  for (char c : std::string_view(target.data(), static_cast<size_t>(n))) {
    if (c >= '0' && c <= '9') digits += c;
  }
  return digits;
}

// Returns the start time of a process in clock ticks since boot, or an empty string if it has exited.
std::string ProcessStartTime(const std::string& pid) {
  const std::string stat = ReadFirstLine("/proc/" + pid + "/stat");
  // The start time is field 22 (proc(5)). Field 2, the name in parentheses, may contain any character. A
  // zombie counts as exited.
  size_t at = stat.rfind(") ");
  if (at == std::string::npos || stat[at + 2] == 'Z') return {};
  at += 2;
  for (int field = 3; field < 22; ++field) {
    at = stat.find(' ', at);
    if (at == std::string::npos) return {};
    ++at;
  }
  return stat.substr(at, stat.find(' ', at) - at);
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
  std::vector<std::string> parts(1);
  for (char c : identity) {
    if (c == '/') {
      parts.emplace_back();
    } else {
      parts.back() += c;
    }
  }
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
