// Wraps (encrypts) the data key of an encrypted file system, so that it can be stored in the metadata. See
// docs/reference/formats.md. Does no I/O.
//
// The data key is random and never changes. The user's passphrase or RSA key only wraps it, so it can be
// replaced without rewriting any object.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "common/base/gcm.h"
#include "common/base/status.h"

namespace curvefs::store {

// The scrypt cost parameter. scrypt needs 2^log_n KiB of memory, so 17 means 128 MiB and a few tenths of a
// second.
inline constexpr uint32_t kScryptLogN = 17;

// These wrap `key` with a passphrase (scrypt and AES-256-GCM) or with a public or private RSA key in PEM
// format (OAEP with SHA-256). The result is printable text, and is bound to the file system's `uuid`.
Result<std::string> WrapWithPassphrase(const DataKey& key, std::string_view uuid, std::string_view passphrase,
                                       uint32_t log_n = kScryptLogN);
Result<std::string> WrapWithRsa(const DataKey& key, std::string_view uuid, std::string_view pem);

// Returns the kind of secret that unwraps the key, "passphrase" or "rsa key". Returns kCorrupt if `wrapped`
// is malformed.
Result<std::string> WrappedWith(std::string_view wrapped);
// `secret` is the passphrase, or the private RSA key in PEM format. Returns kAccessDenied if the secret is
// wrong, kInvalid if it should be a private RSA key but is not, and kCorrupt if `wrapped` is damaged.
Result<DataKey> Unwrap(std::string_view wrapped, std::string_view uuid, std::string_view secret);

}  // namespace curvefs::store
