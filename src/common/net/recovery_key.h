// Recovery keys: secrets that protect the backups of a file system that requires tokens. See
// docs/design/snapshots.md.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "common/base/status.h"

namespace curvefs::net {

// Returns "recovery_" followed by 64 hexadecimal digits, or kIo if the random number generator fails.
Result<std::string> NewRecoveryKey();

// Returns the key in `text` without surrounding white space, or kInvalid.
Result<std::string> ParseRecoveryKey(std::string_view text);

// Returns the recovery key of the fork with this tag, given that of its family. It is empty if `key` is.
std::string RecoveryKeyOfFork(std::string_view key, uint32_t tag);

// Returns a hash that identifies the key and need not be secret. It is 0 only if `key` is empty.
uint64_t RecoveryKeyId(std::string_view key);

}  // namespace curvefs::net
