// Finds credentials in the places that each provider's tools use. Error messages never include them.
//
// Source for S3: "Standardized credential providers", AWS SDKs and Tools Reference Guide. See
// docs/design/data.md.
#pragma once

#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/clock.h"
#include "common/base/disk.h"
#include "common/base/status.h"
#include "store/cloud/location.h"

namespace curvefs::store::cloud {

// A pair of keys, a bearer token, a SAS token or, for an emulator, nothing.
struct Credentials {
  std::string access_key;  // In Azure, the name of the account.
  std::string secret_key;
  std::string session_token;  // Empty if there is none.
  Timestamp expires{};        // 0 if they do not expire, or if the time is unknown.
  std::string bearer_token;   // An OAuth 2.0 access token.
  std::string sas_token;      // An Azure shared access signature, as a query string.
  friend bool operator==(const Credentials&, const Credentials&) = default;
};
// Returns kInvalid if a key is missing, or has a character that an HTTP header cannot carry.
Status CheckCredentials(const Credentials& credentials);

// Returns the value of an environment variable, or null. The value must stay valid until the next call.
using Environment = std::function<const char*(const char*)>;

// The sources of one provider. Thread-safe. The searches may block for requests and processes. They return
// kNotFound if no source applies, and otherwise the result of the first one that does.
class CredentialFinder {
 public:
  virtual ~CredentialFinder() = default;
  // Searches what the variables and the user's files name.
  virtual Result<Credentials> FindConfigured(const Environment& getenv, Disk& disk) const = 0;
  // Searches what needs no configuration, such as the machine's identity. Takes a second outside the cloud.
  virtual Result<Credentials> FindAmbient(const Environment& getenv) const = 0;
  // Returns the paths that a search may read. They need not exist, and may be empty.
  virtual std::vector<std::string> Files(const Environment& getenv, Disk& disk) const = 0;
  // Returns the URL of the store for a new file system, or kInvalid if it must be configured.
  virtual Result<std::string> DefaultEndpoint(const Environment& getenv, Disk& disk,
                                              std::string_view region) const = 0;
};
const CredentialFinder& GcsCredentials();
const CredentialFinder& AzureCredentials();
const CredentialFinder& CredentialsOf(Provider provider);

// The remaining functions are for S3.

// Return the paths of the shared files: AWS_SHARED_CREDENTIALS_FILE or ~/.aws/credentials, and
// AWS_CONFIG_FILE or
// ~/.aws/config. A leading "~/" stands for HOME. A result may be relative. It is empty if HOME is needed and
// is not set.
std::string CredentialsFile(const Environment& getenv);
std::string ConfigFile(const Environment& getenv);

// Tries these sources in order: the keys in the environment, a web identity in the environment, the profile
// AWS_PROFILE (or "default") in the shared files, and the container credentials endpoint. A profile can have
// keys, a `credential_process`, or a role to assume.
//
// It may block for network requests and for the process. Returns kNotFound if no source is configured. If the
// first configured source fails, returns its error and tries no other.
Result<Credentials> FindCredentials(const Environment& getenv, Disk& disk);

// Returns the credentials of the EC2 instance's role, through IMDSv2. Returns kNotFound if there is no
// metadata service, which takes up to a second, if AWS_EC2_METADATA_DISABLED is true, or if the instance has
// no role.
Result<Credentials> FindInstanceCredentials(const Environment& getenv);

// Return the default settings from the environment or else from the profile, or an empty string.
std::string FindRegion(const Environment& getenv, Disk& disk);
std::string FindS3Endpoint(const Environment& getenv, Disk& disk);

// Returns the settings of one section of a shared file, or kNotFound. Omits nested settings.
using Profile = std::map<std::string, std::string, std::less<>>;
Result<Profile> ParseProfile(std::string_view text, std::string_view section);
// Parses the keys in one profile of a credentials file. Returns kNotFound if it does not exist, and kInvalid
// if it lacks a key.
Result<Credentials> ParseCredentials(std::string_view text, std::string_view profile);

}  // namespace curvefs::store::cloud
