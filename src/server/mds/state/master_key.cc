#include "server/mds/state/master_key.h"

#include <openssl/crypto.h>

#include "common/base/format.h"
#include "common/net/token.h"

namespace curvefs::mds {
namespace {

constexpr size_t kSaltBytes = DataKey::kBytes;

}  // namespace

Result<MasterKey> MasterKey::From(std::string_view text) {
  if (text.size() < DataKey::kBytes)
    return Fail(Code::kInvalid,
                "the master key must have at least 32 bytes; create one with 'openssl rand -hex 32'");
  while (text.size() > DataKey::kBytes && (text.back() == '\n' || text.back() == '\r')) text.remove_suffix(1);
  return MasterKey(HmacSha256("curvefs master key", text), text);
}

Result<std::string> MasterKey::Seal(std::string_view owner, std::string_view secret) const {
  ASSIGN_OR_RETURN(const DataKey salt, DataKey::Random());
  std::string sealed(salt.view());
  sealed.resize(kSaltBytes + secret.size() + Gcm::kTagBytes);
  Gcm(HmacSha256(key_.view(), salt.view())).Seal(0, owner, secret, sealed.data() + kSaltBytes);
  return sealed;
}

Result<std::string> MasterKey::Open(std::string_view owner, std::string_view sealed) const {
  if (sealed.size() >= kSaltBytes + Gcm::kTagBytes) {
    std::string secret(sealed.size() - kSaltBytes - Gcm::kTagBytes, '\0');
    const Gcm gcm(HmacSha256(key_.view(), sealed.substr(0, kSaltBytes)));
    if (gcm.Open(0, owner, sealed.substr(kSaltBytes), secret.data())) return secret;
  }
  return Fail(Code::kAccessDenied,
              "the MDS leader cannot decrypt the secret because its --master-key-file differs from the one "
              "that encrypted it; give every MDS the original key");
}

std::string MasterKey::Fingerprint() const {
  return HexEncode(net::TokenHash(key_.view()).substr(0, 4));
}

}  // namespace curvefs::mds
