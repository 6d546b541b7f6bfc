// The format of an object file: the data, a table with a CRC32C for each kChecksumUnit of it, and a footer.
// See docs/reference/formats.md. Does no I/O.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/buffer.h"
#include "common/base/limits.h"
#include "common/base/status.h"

namespace curvefs::store {

inline constexpr std::string_view kObjectMagic{"CFSOBJ1\0", 8};
inline constexpr uint32_t kObjectVersion = 1;
inline constexpr size_t kFooterBytes =
    28;  // Magic (8), version (4), checksum unit (4), data length (8), CRC32C (4).

inline constexpr uint64_t UnitsOf(uint64_t data_bytes) {
  return (data_bytes + kChecksumUnit - 1) / kChecksumUnit;
}
inline constexpr uint64_t TrailerBytes(uint64_t data_bytes) {
  return UnitsOf(data_bytes) * sizeof(uint32_t) + kFooterBytes;
}
// Returns the data size of an object file of `file_bytes` bytes, or nullopt if no valid file has that size.
std::optional<uint64_t> DataBytesOf(uint64_t file_bytes);
inline constexpr uint64_t kMaxTrailerBytes = TrailerBytes(kMaxObjectData);
inline constexpr uint64_t kMaxObjectFile = kMaxObjectData + kMaxTrailerBytes;

// The checksum table and footer that follow the data, and the digest that ObjectStore::Put returns.
struct Trailer {
  std::string bytes;
  uint32_t digest = 0;
};
Trailer MakeTrailer(const BufferList& data);

// The checksums of one object.
struct ChecksumTable {
  uint64_t data_bytes = 0;
  uint32_t digest = 0;
  std::vector<uint32_t> units;

  // Verifies `n` bytes that start at checksum unit `first` and end at the end of a unit or of the data.
  // Returns the object offset of the first damaged unit, or ~0 if there is none.
  uint64_t FindDamage(uint64_t first, const char* bytes, size_t n) const;
  std::string Encode() const;  // Returns the trailer, which ParseTrailer accepts.
  // Includes the overhead of a cache entry.
  size_t memory_bytes() const { return units.size() * sizeof(uint32_t) + 320; }
};

ChecksumTable ComputeChecksums(const BufferList& data);

// Parses the trailer of an object file of `file_bytes` bytes. `tail` must hold the whole trailer, which
// has at most kMaxTrailerBytes. Returns kCorrupt or kUnsupportedVersion; the caller adds the
// object's name to the message.
Result<ChecksumTable> ParseTrailer(uint64_t file_bytes, std::string_view tail);

}  // namespace curvefs::store
