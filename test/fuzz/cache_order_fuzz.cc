// Fuzzes DecodeCacheOrder. The input must be rejected or re-encode to the same bytes. If the first byte is 1,
// the checksum is corrected first, so that the fuzzer gets past it.
#include <cstdint>
#include <cstring>
#include <string>

#include "common/base/hash.h"
#include "store/cache/cache_order.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace curvefs;
  if (size == 0) return 0;
  std::string bytes(reinterpret_cast<const char*>(data) + 1, size - 1);
  if (data[0] == 1 && bytes.size() >= 8) {
    const uint64_t checksum = Xxh3(std::string_view(bytes).substr(0, bytes.size() - 8));
    std::memcpy(bytes.data() + bytes.size() - 8, &checksum, sizeof checksum);
  }
  auto objects = object::DecodeCacheOrder(bytes);
  if (objects) {
    CURVEFS_CHECK(object::EncodeCacheOrder(*objects) == bytes);
  } else {
    CURVEFS_CHECK(objects.error().code() == Code::kCorrupt ||
                  objects.error().code() == Code::kUnsupportedVersion);
  }
  return 0;
}
