// Names of the virtual files at the root of a mount, which listings do not show: counters, the settings in
// force, and the file through which tools reach the process (control.h).
//
// Each has a long name, which always works, and a short one. Short names stand only where the root belongs to
// root: in a home directory that is mounted as a root, programs make a .config of their own.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

namespace curvefs::vfs {

enum class VirtualFile : uint8_t { kStats, kConfig, kControl };

inline constexpr std::string_view kStatsName = ".curvefs.stats";
inline constexpr std::string_view kConfigName = ".curvefs.config";
inline constexpr std::string_view kControlName = ".curvefs.control";

struct VirtualName {
  VirtualFile file;
  bool is_short;
};

constexpr std::optional<VirtualName> ParseVirtualName(std::string_view name) {
  constexpr std::string_view kPrefix = ".curvefs";
  const bool is_short = !name.starts_with(kPrefix);
  if (!is_short) name.remove_prefix(kPrefix.size());
  if (name == ".stats") return VirtualName{VirtualFile::kStats, is_short};
  if (name == ".config") return VirtualName{VirtualFile::kConfig, is_short};
  if (name == ".control") return VirtualName{VirtualFile::kControl, is_short};
  return std::nullopt;
}

}  // namespace curvefs::vfs
