// MasterKey: seals the secrets that the MDS keeps in etcd (docs/FORMATS.md "Sealed secrets"). All MDS of a
// cluster have the same, in a file; etcd never sees it. Thread-safe.
#pragma once

#include <string>
#include <string_view>

#include "base/gcm.h"
#include "base/status.h"

namespace curvefs::mds {

class MasterKey {
 public:
  // `text`: 32 random bytes or more, in any encoding; line ends behind them do not count. kInvalid: fewer.
  static Result<MasterKey> From(std::string_view text);

  // `owner` says whose secret it is, and for what: it opens for no other. kIo: no random numbers.
  Result<std::string> Seal(std::string_view owner, std::string_view secret) const;
  // kAccessDenied: it was sealed with another key or for another owner, or is damaged.
  Result<std::string> Open(std::string_view owner, std::string_view sealed) const;

 private:
  explicit MasterKey(const DataKey& key) : key_(key) {}
  DataKey key_;
};

}  // namespace curvefs::mds
