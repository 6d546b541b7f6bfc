// Layout: how the content of files is cut up (SPEC D1, D2). Chosen when a file system is made, and kept in
// its super block.
#pragma once

#include <algorithm>
#include <cstdint>

#include "base/limits.h"
#include "base/status.h"

namespace curvefs {

// Bytes: the index of a chunk has 32 bits.
constexpr uint64_t MaxFileSize(uint64_t chunk_size) {
  return std::min(chunk_size, kMaxFileSize >> 32) << 32;
}

struct Layout {
  uint64_t block_size = kBlockSize;  // bytes of the largest object
  uint64_t chunk_size = kChunkSize;  // bytes; no record crosses a multiple of it

  // 0 stands for the default of each. kInvalid, saying what there may be.
  static Result<Layout> Make(uint64_t block_size, uint64_t chunk_size);

  uint64_t max_file_size() const { return MaxFileSize(chunk_size); }
  // `offset` is below max_file_size.
  uint32_t ChunkOf(uint64_t offset) const { return static_cast<uint32_t>(offset / chunk_size); }
  friend bool operator==(const Layout&, const Layout&) = default;
};

}  // namespace curvefs
