// Fetches temporary credentials from a process or a service. credentials.h decides which one to use.
//
// The functions block for at most a few seconds, except where noted, and are thread-safe. They fail with
// kUnavailable if the provider cannot be reached or has an internal error, with kAccessDenied if it refuses,
// and with kInvalid if its reply is malformed.
#pragma once

#include <initializer_list>
#include <string>
#include <string_view>

#include "store/cloud/credentials.h"
#include "store/cloud/signer.h"

namespace curvefs::store::cloud {

inline constexpr size_t kMaxCredentialBytes = 1 << 20;  // For a file or a reply.

// Returns the first of the variables that is not empty.
std::string Variable(const Environment& getenv, std::initializer_list<const char*> names);
// Returns the path in `variable`, or else `default_path`. Expands a leading "~/", or returns "" without HOME.
std::string SharedFile(const Environment& getenv, const char* variable, const char* default_path);
// Adds the source to an error. Replaces kNotFound, which would let the caller try another source.
Result<Credentials> FromSource(std::string_view source, Result<Credentials> result);
// Returns whether `url` uses HTTPS, or names loopback or the link-local address of ECS or EKS.
bool IsTrustedForSecrets(const std::string& url);

struct ProviderRequest {
  std::string method, url;
  Fields headers{};
  std::string body{};  // A form, unless there is a Content-Type header.
  Duration timeout = std::chrono::seconds(10), connect_timeout = timeout;
  bool direct = false;  // Ignore the proxy settings.
};
Result<std::string> FetchBody(const ProviderRequest& request);
// Returns the output of a shell command. Kills it after a minute.
Result<std::string> RunCredentialCommand(const std::string& command);

// Parses an OAuth 2.0 token response (RFC 6749, section 5.1), or its variants in Google's IAM and in Azure.
Result<Credentials> ParseAccessToken(std::string_view text);
// These two require a URL that IsTrustedForSecrets accepts.
Result<Credentials> FetchAccessToken(const ProviderRequest& request);
Result<Credentials> RequestAccessToken(const std::string& url, const Fields& form);
// Fails with kNotFound if the metadata service does not reply, or the machine has no identity.
Result<Credentials> FetchMetadataToken(const std::string& url, const Fields& headers);

// The remaining functions are for AWS.

// A process and the two endpoints use the same fields, except for the name of the session token.
Result<Credentials> ParseJsonCredentials(std::string_view text, const char* token_field);

// Runs a shell command that prints credentials as JSON. Kills it after a minute.
Result<Credentials> RunCredentialProcess(const std::string& command);

// IsTrustedForSecrets must accept `url`. `authorization` may be empty.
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

}  // namespace curvefs::store::cloud
