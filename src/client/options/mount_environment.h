// Decides which CURVEFS_* environment variables apply to a mount.
//
// A flag or mount option that does not apply is an error, because the user wrote it for this mount. The
// environment is shared by every command of a shell or a service, so a variable that does not apply, such as
// CURVEFS_TLS_CA for a standalone file system, is ignored.
#pragma once

#include <array>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "client/local_state/fs_dir.h"
#include "common/base/disk.h"
#include "common/base/status.h"
#include "common/config/config.h"

namespace curvefs::setup {

// Options that only a cluster mount accepts.
inline constexpr auto kClusterOnlyOptions =
    std::to_array<std::string_view>({"cluster", "timeout", "tls-ca", "tls-cert", "tls-key", "token-file",
                                     "direct-io", "upload-wait", "cache-group", "cache-listen"});
// Options of the local metadata store, which only a standalone mount has.
inline constexpr auto kLocalMetadataOptions =
    std::to_array<std::string_view>({"meta-engine", "checkpoint-journal"});
// Options that a standalone mount sets itself, and that the MDS stores for a cluster file system.
inline constexpr auto kMdsManagedOptions =
    std::to_array<std::string_view>({"capacity", "inodes", "trash", "s3-sse", "s3-storage-class"});

// Returns nullopt unless `dir` holds a complete file system. Opening it reports any error later.
std::optional<fs::FsDescription> ReadDescription(Disk& disk, const std::string& dir);

// Like MakeMountConfig, but ignores the variables that do not apply. `dir` is the directory of a standalone
// file system, which need not exist yet, or empty for a cluster file system. Reads DIR/curvefs.toml.
Result<config::MountConfig> ResolveMountConfig(Disk& disk, const std::string& dir,
                                               const config::GetEnv& getenv,
                                               const std::vector<std::string>& option_lists,
                                               const config::OptionValues& flags);

}  // namespace curvefs::setup
