// Implements `curvefs mount` and mount.curvefs after their arguments have been parsed.
#pragma once

#include <optional>
#include <string>

#include "base/status.h"
#include "config/config.h"
#include "fs/file_system.h"

namespace curvefs::mount {

// Exactly one of `dir` and `cluster` is set. Mount requires all paths to be absolute, including those in
// `config`, because a background process changes its working directory.
struct MountRequest {
  std::string dir;          // The directory of a standalone file system.
  std::string cluster;      // The source of a cluster file system; see fs/mount_source.h.
  std::string mount_point;  // An existing directory.
  config::MountConfig config;
  bool foreground = false;
  InodeId root = kRootInode;  // The directory of the file system that appears at the mount point.

  bool is_cluster() const { return !cluster.empty(); }
  const std::string& source() const { return is_cluster() ? cluster : dir; }
};

// Returns kNotPermitted if another user controls the path to DIR, a cache directory or the log file. Call it
// before MakePathsAbsolute, which resolves symbolic links.
Status CheckPathOwners(const MountRequest& request);

// Resolves relative paths against the working directory. Call it once, before Mount.
void MakePathsAbsolute(MountRequest* request);

// Mounts the file system. In the foreground, returns after it has been unmounted. The call then
// returns in a child process, and the calling process is its supervisor. Otherwise forks a supervisor and a
// mount process, and returns as soon as the mount serves requests. Call it before any thread is started.
Status Mount(const MountRequest& request);

// Continues a mount in a process that its supervisor has started (ADR 0053), until it is unmounted. Returns
// nullopt at once in any other process. Call it before any thread is started.
std::optional<Status> ContinueMount();

// Translates the mount options. Does not read the token or the encryption key. An empty `client_id` selects a
// new one.
fs::FileSystemOptions ToFileSystemOptions(const MountRequest& request, std::string client_id = {});

}  // namespace curvefs::mount
