#include "common/base/layout.h"

#include <bit>

#include "common/base/format.h"

namespace curvefs {
namespace {

constexpr uint64_t kMinBlockSize = 256 << 10;
constexpr uint64_t kMaxBlocksPerChunk =
    256;  // Per chunk. Each block has a record, and a read scans them all.
constexpr uint64_t kMaxChunkSize = 256 << 20;  // Compaction must rewrite a whole chunk within minutes.

static_assert(kMinBlockSize >= kMaxInlineRecord);  // An inline record moves to an object in one piece.
static_assert(kMinBlockSize * kMaxBlocksPerChunk >= kChunkSize);

}  // namespace

Result<Layout> Layout::Make(uint64_t block_size, uint64_t chunk_size) {
  if (block_size == 0) block_size = kBlockSize;
  if (chunk_size == 0) chunk_size = kChunkSize;
  if (!std::has_single_bit(block_size) || block_size < kMinBlockSize || block_size > kBlockSize)
    return Fail(
        Code::kInvalid,
        fmt::format("invalid block size {}: it must be a power of two from 256KiB to 4MiB", block_size));
  if (!std::has_single_bit(chunk_size) || chunk_size < block_size ||
      chunk_size > std::min(kMaxBlocksPerChunk * block_size, kMaxChunkSize))
    return Fail(Code::kInvalid,
                fmt::format("invalid chunk size {}: it must be a power of two, 1 to 256 times the "
                            "block size, and at most 256MiB",
                            chunk_size));
  return Layout{block_size, chunk_size};
}

}  // namespace curvefs
