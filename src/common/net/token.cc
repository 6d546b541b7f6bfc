#include "common/net/token.h"

#include <openssl/rand.h>
#include <openssl/sha.h>

#include "common/base/format.h"

namespace curvefs::net {
namespace {

constexpr std::string_view kTokenPrefix = "cfs_";
constexpr size_t kTokenRandomBytes = 32;
constexpr const char* kHexDigits = "0123456789abcdef";

}  // namespace

Result<std::string> NewToken() {
  unsigned char random[kTokenRandomBytes];
  if (RAND_bytes(random, sizeof random) != 1)
    return Fail(Code::kIo, "cannot create a token: the random number generator failed");
  return std::string(kTokenPrefix) + HexEncode({reinterpret_cast<const char*>(random), sizeof random});
}

Result<std::string> ParseToken(std::string_view text) {
  constexpr std::string_view kSpace = " \t\r\n";
  const size_t begin = text.find_first_not_of(kSpace);
  if (begin == text.npos) return Fail(Code::kInvalid, "the token is empty");
  text = text.substr(begin, text.find_last_not_of(kSpace) - begin + 1);
  if (!text.starts_with(kTokenPrefix) || text.size() != kTokenPrefix.size() + 2 * kTokenRandomBytes ||
      text.find_first_not_of(kHexDigits, kTokenPrefix.size()) != text.npos)
    return Fail(Code::kInvalid,
                "invalid token: expected cfs_ and 64 hexadecimal digits, as printed by "
                "'curvefs fs token create'");
  return std::string(text);
}

std::string TokenHash(std::string_view token) {
  unsigned char hash[SHA256_DIGEST_LENGTH];
  SHA256(reinterpret_cast<const unsigned char*>(token.data()), token.size(), hash);
  return {reinterpret_cast<const char*>(hash), sizeof hash};
}

}  // namespace curvefs::net
