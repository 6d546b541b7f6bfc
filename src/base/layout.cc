#include "base/layout.h"

#include <bit>

namespace curvefs {
namespace {

constexpr uint64_t kMinBlockSize = 256 << 10;
constexpr uint64_t kMostBlocks = 256;          // of a chunk: each is a record, and a read looks at all
constexpr uint64_t kMaxChunkSize = 256 << 20;  // it is compacted in one go, within minutes

static_assert(kMinBlockSize >= kMaxInlineRecord);  // which is moved to an object in one piece
static_assert(kMinBlockSize * kMostBlocks >= kChunkSize);

}  // namespace

Result<Layout> Layout::Make(uint64_t block_size, uint64_t chunk_size) {
  if (block_size == 0) block_size = kBlockSize;
  if (chunk_size == 0) chunk_size = kChunkSize;
  if (!std::has_single_bit(block_size) || block_size < kMinBlockSize || block_size > kBlockSize)
    return Fail(Code::kInvalid, "blocks of " + std::to_string(block_size) +
                                    " bytes: their size is a power of two, from 256KiB to 4MiB");
  if (!std::has_single_bit(chunk_size) || chunk_size < block_size ||
      chunk_size > std::min(kMostBlocks * block_size, kMaxChunkSize))
    return Fail(Code::kInvalid,
                "chunks of " + std::to_string(chunk_size) +
                    " bytes: their size is a power of two, of 1 to 256 blocks, and 256MiB at most");
  return Layout{block_size, chunk_size};
}

}  // namespace curvefs
