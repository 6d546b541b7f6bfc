// Manages the access tokens of a file system, and the S3 credentials that the MDS distributes to its mounts.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>

#include "common/base/status.h"
#include "meta/proto/mds.pb.h"
#include "tools/admin/cluster.h"

namespace curvefs::admin {

inline constexpr char kRestoreTokenComment[] = "created by a restore";

struct CreateTokenOptions {
  bool read_only = false;
  std::optional<std::chrono::seconds> lifetime;  // At least one second. Unset means that it never expires.
  std::string subdir;                            // If not empty, the token mounts only this directory.
  bool serve_cache = false;                      // Its holders may be members of cache groups.
  bool trust_client = false;                     // Only the client enforces `subdir`, not the metaservers.
  bool root_squash = false, all_squash = false;  // The second implies the first.
  std::optional<uint32_t> anon_uid, anon_gid;    // The ids of a squashed user, if not meta::kAnonymousId.
  std::string comment;
  std::string output_file;  // If not empty, a new file to write the secret to.
  std::function<std::string(const std::string&)> encode{};  // If set, it gives the text for that file.
  bool single_use = false;                                  // See FsToken.
};

struct CreatedToken {
  proto::FsToken info;
  std::string secret;  // The cluster stores only a hash, so this cannot be retrieved again.
  // An error if some metaserver may still accept requests without a token. The token exists regardless.
  Status enforced;
};

// Creates a token. From its first token on, a file system can be mounted only with a token.
Result<CreatedToken> CreateToken(Cluster& cluster, const std::string& fs_name,
                                 const CreateTokenOptions& options);

Result<proto::ListFsTokensResponse> ListTokens(Cluster& cluster, const std::string& fs_name);

// Revokes a token and waits until no metaserver accepts it. Returns kUnavailable if the revocation is
// recorded but not confirmed by the timeout; the call can then be repeated.
Status RevokeToken(Cluster& cluster, const std::string& fs_name, uint32_t token_id);

// A file system has separate S3 credentials for each of these.
enum class S3KeysUser { kMounts, kReadOnlyMounts, kMaintenance };

// Stores the S3 credentials of this process in the MDS, after verifying that they can open the data store.
Status SetS3Keys(Cluster& cluster, const std::string& fs_name, S3KeysUser user,
                 const std::optional<std::string>& s3_ca);
Status RemoveS3Keys(Cluster& cluster, const std::string& fs_name, S3KeysUser user);

// Returns whether the backups of `fs` need a recovery key of their own. A fork uses that of its family.
inline bool UsesRecoveryKey(const proto::FsInfo& fs) {
  return fs.require_token() && !fs.has_fork() && (!fs.has_volume() || fs.has_replica());
}

// See UpdateRecoveryKeyRequest.
struct RecoveryKeyUpdate {
  std::string new_key, saved_key;
};
// Applies `update`, which may be empty, and returns the recovery key.
Result<std::string> UpdateRecoveryKey(Cluster& cluster, const std::string& fs_name,
                                      const RecoveryKeyUpdate& update);

}  // namespace curvefs::admin
