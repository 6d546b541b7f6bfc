// Fetches temporary credentials from a process or an AWS service. credentials.h decides which one to use.
//
// The functions block for at most a few seconds, except where noted, and are thread-safe. They fail with
// kUnavailable if the provider cannot be reached or has an internal error, with kAccessDenied if it refuses,
// and with kInvalid if its reply is malformed.
#pragma once

#include <string>
#include <string_view>

#include "store/s3/credentials.h"

namespace curvefs::object::s3 {

// A process and the two endpoints use the same fields, except for the name of the session token.
Result<Credentials> ParseJsonCredentials(std::string_view text, const char* token_field);

// Runs a shell command that prints credentials as JSON. Kills it after a minute.
Result<Credentials> RunCredentialProcess(const std::string& command);

// `url` must use HTTPS, or name loopback or the link-local address of ECS or EKS. `authorization` may be
// empty.
Result<Credentials> FetchContainerCredentials(const std::string& url, const std::string& authorization);

// `endpoint` is the URL of the metadata service. Fails with kNotFound if it does not reply or has no role.
Result<Credentials> FetchInstanceCredentials(const std::string& endpoint);

struct RoleRequest {
  std::string endpoint;  // The URL of the Security Token Service.
  std::string region;    // For the signature.
  std::string role_arn;
  std::string session_name;
  std::string external_id{}, duration_seconds{};  // Optional.
};
Result<Credentials> AssumeRole(const RoleRequest& request, const Credentials& source);
Result<Credentials> AssumeRoleWithWebIdentity(const RoleRequest& request, std::string_view token);

}  // namespace curvefs::object::s3
