// Checks the options of a client, and translates them for fs::FileSystem. A mount and the library share this
// code, so an option means the same in both.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "client/assembly/file_system.h"
#include "client/local_state/token_file.h"
#include "common/base/status.h"
#include "common/config/config.h"

namespace curvefs::setup {

// Exactly one of `dir` and `cluster` is set. All paths, including those in `config`, must be made
// absolute before use, because the working directory can change.
struct MountRequest {
  std::string dir;          // The directory of a standalone file system.
  std::string cluster;      // The source of a cluster file system; see client/local_state/mount_source.h.
  std::string mount_point;  // An existing directory or "/dev/fd/N". Empty for a client of the library.
  config::MountConfig config;
  bool foreground = false;
  InodeId root = kRootInode;  // The directory of the file system that appears at the mount point.

  bool is_cluster() const { return !cluster.empty(); }
  // Returns N if the mount point is "/dev/fd/N". The number has no meaning in a restarted process.
  std::optional<int> passed_device() const;
  const std::string& source() const { return is_cluster() ? cluster : dir; }
};

// Returns kNotPermitted if another user controls the path to DIR, a cache directory or the log file. Call it
// before MakePathsAbsolute, which resolves symbolic links.
Status CheckPathOwners(const MountRequest& request);

// Resolves relative paths against the working directory.
void MakePathsAbsolute(MountRequest* request);
// Does the same for the variables that locate AWS credentials. Not thread-safe.
void MakeEnvironmentPathsAbsolute();

// Returns kInvalid if options conflict with each other or with the kind of file system.
Status CheckOptions(const MountRequest& request);

// Opens the invitation to a file system, which may be in a file. Returns its source, and appends the
// NAME=VALUE options that select its credentials.
Result<std::string> ResolveInvitation(const std::string& text, std::vector<std::string>* options);

// Splits the option cache-dir.
std::vector<std::string> CacheDirs(const config::MountConfig& config);

// What a client reads from its environment once, and then retains across restarts and forks.
struct Credentials {
  std::string token;
  fs::Secret secret;
  std::string client_id;         // See meta/proto/client_id.h. Empty for a standalone file system.
  std::string previous_token{};  // Set by an upgrade that replaces the token.
};
Result<Credentials> ReadCredentials(const MountRequest& request, fs::TokenVariable variable);

// Translates the mount options. Does not read the token or the encryption key. An empty `client_id` selects a
// new one.
fs::FileSystemOptions ToFileSystemOptions(const MountRequest& request, std::string client_id = {});

}  // namespace curvefs::setup
