// Encrypts the secrets that the MDS stores in etcd (docs/reference/formats.md). Every MDS of a cluster reads
// the same key from a file, and etcd never sees it. Thread-safe.
#pragma once

#include <string>
#include <string_view>

#include "common/base/gcm.h"
#include "common/base/status.h"

namespace curvefs::mds {

class MasterKey {
 public:
  // Derives the key from at least 32 random bytes in any encoding. Ignores trailing newlines. Returns
  // kInvalid if `text` is too short.
  static Result<MasterKey> From(std::string_view text);

  // Encrypts `secret` and binds it to `owner`, which names its purpose. Returns kIo if no random numbers are
  // available.
  Result<std::string> Seal(std::string_view owner, std::string_view secret) const;
  // Returns kAccessDenied if `sealed` is damaged, or was encrypted with another key or for another owner.
  Result<std::string> Open(std::string_view owner, std::string_view sealed) const;

  // Returns eight hexadecimal digits of a hash, by which operators can compare keys.
  std::string Fingerprint() const;
  const std::string& text() const { return text_; }  // The argument of From, for a host that joins.

 private:
  MasterKey(const DataKey& key, std::string_view text) : key_(key), text_(text) {}
  DataKey key_;
  std::string text_;
};

}  // namespace curvefs::mds
