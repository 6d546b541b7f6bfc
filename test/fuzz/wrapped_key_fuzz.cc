// Fuzzes the parser of wrapped data keys. A key must be rejected or name a known wrapping method. Where
// unwrapping is cheap, it is attempted and must fail.
#include <cstdint>
#include <string_view>

#include "store/codec/data_key.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace curvefs;
  const std::string_view text(reinterpret_cast<const char*>(data), size);
  auto with = object::WrappedWith(text);
  CURVEFS_CHECK(!with || *with == "passphrase" || *with == "rsa key");
  const bool cheap = text.starts_with("rsa-oaep-sha256:") || text.starts_with("scrypt:4:");
  if (with && cheap) CURVEFS_CHECK(!object::Unwrap(text, "uuid", "a passphrase"));
  return 0;
}
