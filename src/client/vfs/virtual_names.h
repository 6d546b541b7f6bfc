// The names of the virtual files in the root of a mount: statistics, the effective configuration, and the
// control file (control.h). Directory listings do not show them.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "common/base/ids.h"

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
// Like the control file, but any user may open it, and only some commands are available.
inline constexpr std::string_view kUserControlName = ".curvefs.user";

constexpr std::optional<VirtualFile> ParseVirtualName(std::string_view name) {
  if (name == kStatsName) return VirtualFile::kStats;
  if (name == kConfigName) return VirtualFile::kConfig;
  if (name == kControlName) return VirtualFile::kControl;
  if (name == kUserControlName) return VirtualFile::kUserControl;
  return std::nullopt;
}

}  // namespace curvefs::vfs
