// Manages the access tokens of a file system, and the S3 credentials that the MDS distributes to its mounts.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>

#include "admin/cluster.h"
#include "base/status.h"
#include "proto/mds.pb.h"

namespace curvefs::admin {

struct CreateTokenOptions {
  bool read_only = false;
  std::optional<std::chrono::seconds> lifetime;  // At least one second. Unset means that it never expires.
  std::string subdir;                            // If not empty, the token mounts only this directory.
  bool trust_client = false;                     // Only the client enforces `subdir`, not the metaservers.
  bool root_squash = false, all_squash = false;  // The second implies the first.
  std::optional<uint32_t> anon_uid, anon_gid;    // The ids of a squashed user, if not meta::kAnonymousId.
  std::string comment;
  std::string output_file;  // If not empty, a new file to write the secret to.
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

// Stores the S3 credentials of this process in the MDS, after verifying that they can open the data store. A
// file system has two sets of credentials: one for mounts with a read-only token, and one for all others.
Status SetS3Keys(Cluster& cluster, const std::string& fs_name, bool read_only,
                 const std::optional<std::string>& s3_ca);
Status RemoveS3Keys(Cluster& cluster, const std::string& fs_name, bool read_only);

}  // namespace curvefs::admin
