// The names of the virtual files in the root of a mount: statistics, the effective configuration, and the
// control file (control.h). Directory listings do not show them.
//
// Each has a long name, which always works, and a short name such as ".stats". The short names work only if
// the superuser owns the root directory, because programs create their own .config in a mounted home
// directory.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "base/ids.h"

namespace curvefs::vfs {

// The virtual files have inode ids in a partition that cannot exist.
inline constexpr PartitionId kVirtualPartition{0xffffff};
constexpr bool IsVirtualInode(InodeId inode) {
  return PartitionOf(inode) == kVirtualPartition;
}

enum class VirtualFile : uint8_t { kStats, kConfig, kControl, kUserControl };

inline constexpr std::string_view kStatsName = ".curvefs.stats";
inline constexpr std::string_view kConfigName = ".curvefs.config";
inline constexpr std::string_view kControlName = ".curvefs.control";
// Like the control file, but any user may open it, and only some commands are available. It has no short
// name.
inline constexpr std::string_view kUserControlName = ".curvefs.user";

struct VirtualName {
  VirtualFile file;
  bool is_short;
};

constexpr std::optional<VirtualName> ParseVirtualName(std::string_view name) {
  if (name == kUserControlName) return VirtualName{VirtualFile::kUserControl, false};
  constexpr std::string_view kPrefix = ".curvefs";
  const bool is_short = !name.starts_with(kPrefix);
  if (!is_short) name.remove_prefix(kPrefix.size());
  if (name == ".stats") return VirtualName{VirtualFile::kStats, is_short};
  if (name == ".config") return VirtualName{VirtualFile::kConfig, is_short};
  if (name == ".control") return VirtualName{VirtualFile::kControl, is_short};
  return std::nullopt;
}

}  // namespace curvefs::vfs
