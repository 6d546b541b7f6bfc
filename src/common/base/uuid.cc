#include "common/base/uuid.h"

#include <absl/strings/ascii.h>
#include <openssl/rand.h>

#include <charconv>

#include "common/base/fork_guard.h"
#include "common/base/format.h"

namespace curvefs {
namespace {

std::string DecodeHexDigits(std::string_view digits) {
  std::string bytes;
  for (uint8_t byte = 0; digits.size() >= 2; digits.remove_prefix(2)) {
    std::from_chars(digits.data(), digits.data() + 2, byte, 16);
    bytes += static_cast<char>(byte);
  }
  return bytes;
}

}  // namespace

std::string NewUuid() {
  uint64_t bits[2];
  const ForkGuard guard;
  CURVEFS_CHECK(RAND_bytes(reinterpret_cast<unsigned char*>(bits), sizeof(bits)) == 1);
  return UuidFromBits(bits[0], bits[1]);
}

std::string UuidFromBits(uint64_t high, uint64_t low) {
  high = (high & ~uint64_t{0xf000}) | 0x4000;  // The version is 4.
  low = (low << 2 >> 2) | uint64_t{1} << 63;   // The variant is binary 10.
  return UuidText(DecodeHexDigits(fmt::format("{:016x}{:016x}", high, low)));
}

std::string UuidText(std::string_view bytes) {
  std::string text = HexEncode(bytes);
  for (const size_t position : {8, 13, 18, 23}) {
    if (position < text.size()) text.insert(position, 1, '-');
  }
  return text;
}

Result<std::string> UuidBytes(std::string_view text) {
  std::string digits;
  for (const char c : text) {
    if (absl::ascii_isxdigit(static_cast<unsigned char>(c))) digits += c;
  }
  if (digits.size() == 32) {
    std::string bytes = DecodeHexDigits(digits);
    if (UuidText(bytes) == absl::AsciiStrToLower(std::string(text))) return bytes;
  }
  return Fail(Code::kInvalid, fmt::format("'{}' is not a UUID", text));
}

}  // namespace curvefs
