// Finds S3 credentials in the environment or in an AWS credentials file. Error messages never include them.
#pragma once

#include <functional>
#include <string>
#include <string_view>

#include "base/disk.h"
#include "base/status.h"

namespace curvefs::object::s3 {

struct Credentials {
  std::string access_key;
  std::string secret_key;
  std::string session_token;  // Empty if there is none.
  friend bool operator==(const Credentials&, const Credentials&) = default;
};

// Returns the value of an environment variable, or null.
using Environment = std::function<const char*(const char*)>;

// Returns the path of the credentials file: AWS_SHARED_CREDENTIALS_FILE, or ~/.aws/credentials. A leading
// "~/" stands for HOME. The result may be relative. It is empty if HOME is needed and is not set.
std::string CredentialsFile(const Environment& getenv);

// Uses AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN if they are set, and otherwise the
// profile AWS_PROFILE (or "default") in CredentialsFile(). Returns kNotFound if there are no credentials, and
// kInvalid if they are incomplete or malformed.
Result<Credentials> FindCredentials(const Environment& getenv, Disk& disk);

// Parses one profile of a credentials file. Returns kNotFound if it does not exist, and kInvalid if it lacks
// a key.
Result<Credentials> ParseCredentials(std::string_view text, std::string_view profile);

}  // namespace curvefs::object::s3
