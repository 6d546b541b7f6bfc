#include "common/base/crc32c.h"

#include <isa-l/crc.h>

#include <algorithm>

namespace curvefs {

uint32_t Crc32c(uint32_t crc, const char* data, size_t n) {
  // ISA-L takes an int length and a non-const pointer, and leaves the initial and final inversion to us.
  constexpr size_t kMaxBytesPerCall = size_t{1} << 30;
  auto* bytes = reinterpret_cast<unsigned char*>(const_cast<char*>(data));
  crc = ~crc;
  while (n > 0) {
    const size_t length = std::min(n, kMaxBytesPerCall);
    crc = crc32_iscsi(bytes, static_cast<int>(length), crc);
    bytes += length;
    n -= length;
  }
  return ~crc;
}

}  // namespace curvefs
