// Invitations on the command line.
#pragma once

#include <string>
#include <vector>

#include "client/meta/mds/invitation.h"
#include "tools/admin/access.h"
#include "tools/cli/output.h"

namespace curvefs::cli {

// Returns a copy of the arguments, and overwrites the secrets of invitations in the originals, which every
// user can read in /proc.
std::vector<std::string> TakeArguments(int argc, char** argv);

// Sets the environment variables that select a cluster and its credentials. They come from an invitation in
// `args`, from --invitation or from CURVEFS_INVITATION. If a command names no cluster, they come from the
// server on this machine. Removes the secrets from `args`, except for the commands that use them. Not
// thread-safe.
// CURVEFS_TOKEN takes precedence over the token of an invitation.
Status SelectCredentials(std::vector<std::string>* args);

// See client::NewInvitation.
Result<client::Invitation> NewInvitation(admin::Cluster& cluster);

// Creates a token, and returns the invitation that contains it. That is what goes to `options.output_file`.
Result<std::pair<admin::CreatedToken, std::string>> InviteToFs(admin::Cluster& cluster, const std::string& fs,
                                                               admin::CreateTokenOptions options);

// For a new file system in a cluster that has invitations, distributes the S3 credentials of this process if
// `share_keys` is set, and creates the first invitation. Returns the text that tells the user how to mount,
// and adds the invitation to `json`. Returns an empty string for another cluster, and after a failure, which
// it prints.
std::string OfferMount(admin::Cluster& cluster, const proto::FsInfo& fs, bool share_keys,
                       const std::optional<std::string>& s3_ca, Json* json);

}  // namespace curvefs::cli
