// CRC-32C (Castagnoli; RFC 3720, appendix B.4). Intel's ISA-L computes it with CPU instructions on x86-64 and
// Arm.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string_view>

namespace curvefs {

// Extends `crc`, the checksum of the preceding data (0 for none), with `n` more bytes. Thread-safe.
uint32_t Crc32c(uint32_t crc, const char* data, size_t n);
inline uint32_t Crc32c(std::string_view bytes) {
  return Crc32c(0, bytes.data(), bytes.size());
}

}  // namespace curvefs
