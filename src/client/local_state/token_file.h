// Reads and writes the files that hold access tokens and other secrets.
#pragma once

#include <string>

#include "common/base/status.h"

namespace curvefs::fs {

// Removing CURVEFS_TOKEN from the environment keeps child processes from inheriting it, but is not
// thread-safe.
enum class TokenVariable { kRemove, kRetain };

// Reads the token from `file` or, if that is empty, from CURVEFS_TOKEN. Returns an empty string if neither is
// given, and kInvalid if the file is missing or the token is malformed.
Result<std::string> ReadToken(const std::string& file, TokenVariable handling = TokenVariable::kRemove);

// The recovery key in the directory of a standalone file system whose original required tokens.
inline constexpr const char* kRecoveryKeyFile = "/recovery.key";

// Returns kInvalid if `file` is missing or the key is malformed.
Result<std::string> ReadRecoveryKey(const std::string& file);

// Creates `path` with mode 0600, writes `secret` as one line and syncs it. Returns kExists if the file
// exists.
Status WriteSecret(const std::string& path, const std::string& secret);

}  // namespace curvefs::fs
