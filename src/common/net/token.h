// Access tokens: secrets that authorize mounting a file system of a cluster. Servers store only their hashes.
// A token has 256 random bits, so the hash needs neither a salt nor key stretching.
#pragma once

#include <string>
#include <string_view>

#include "common/base/status.h"

namespace curvefs::net {

inline constexpr size_t kTokenHashBytes = 32;

// Returns a new token: "cfs_" followed by 64 hexadecimal digits. Returns kIo if the random number generator
// fails.
Result<std::string> NewToken();

// Returns the token in `text` without surrounding white space. Returns kInvalid if it is malformed. The error
// message never includes `text`, which may be a secret.
Result<std::string> ParseToken(std::string_view text);

// Returns the binary SHA-256 hash of the token, kTokenHashBytes long.
std::string TokenHash(std::string_view token);

}  // namespace curvefs::net
