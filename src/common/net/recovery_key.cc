#include "common/net/recovery_key.h"

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/gcm.h"
#include "common/net/token.h"

namespace curvefs::net {
namespace {

constexpr std::string_view kRecoveryKeyPrefix = "recovery_";

}  // namespace

Result<std::string> NewRecoveryKey() {
  ASSIGN_OR_RETURN(const DataKey random, DataKey::Random());
  return std::string(kRecoveryKeyPrefix) + HexEncode(random.view());
}

Result<std::string> ParseRecoveryKey(std::string_view text) {
  constexpr std::string_view kSpace = " \t\r\n";
  text = text.substr(0, text.find_last_not_of(kSpace) + 1);
  if (!text.empty()) text.remove_prefix(text.find_first_not_of(kSpace));
  if (text.starts_with(kRecoveryKeyPrefix) &&
      text.size() == kRecoveryKeyPrefix.size() + 2 * DataKey::kBytes &&
      text.find_first_not_of("0123456789abcdef", kRecoveryKeyPrefix.size()) == text.npos)
    return std::string(text);
  return Fail(Code::kInvalid, "invalid recovery key: expected recovery_ and 64 hexadecimal digits");
}

std::string RecoveryKeyOfFork(std::string_view key, uint32_t tag) {
  if (key.empty()) return "";
  return std::string(kRecoveryKeyPrefix) + HexEncode(HmacSha256(key, fmt::format("fork {}", tag)).view());
}

uint64_t RecoveryKeyId(std::string_view key) {
  if (key.empty()) return 0;
  const std::string hash = TokenHash("id of " + std::string(key));
  return ByteReader(hash).Le<uint64_t>() | 1;
}

}  // namespace curvefs::net
