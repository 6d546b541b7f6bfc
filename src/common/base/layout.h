// The sizes by which file data is divided: a file consists of chunks, and a chunk is stored in objects of at
// most one block. The layout is fixed when a file system is created and is stored in its superblock.
#pragma once

#include <algorithm>
#include <cstdint>

#include "common/base/limits.h"
#include "common/base/status.h"

namespace curvefs {

// Returns the maximum file size in bytes. A chunk index has 32 bits.
constexpr uint64_t MaxFileSize(uint64_t chunk_size) {
  return std::min(chunk_size, kMaxFileSize >> 32) << 32;
}

struct Layout {
  uint64_t block_size = kBlockSize;  // The maximum size of an object's data, in bytes.
  uint64_t chunk_size = kChunkSize;  // In bytes. No extent record crosses a chunk boundary.

  // Validates the sizes; 0 selects the default. Returns kInvalid with the allowed range otherwise.
  static Result<Layout> Make(uint64_t block_size, uint64_t chunk_size);

  uint64_t max_file_size() const { return MaxFileSize(chunk_size); }
  // Returns the index of the chunk that contains `offset`. Requires offset < max_file_size().
  uint32_t ChunkOf(uint64_t offset) const { return static_cast<uint32_t>(offset / chunk_size); }
  friend bool operator==(const Layout&, const Layout&) = default;
};

}  // namespace curvefs
