// An allocator whose addresses depend only on the seed. They determine the order of hash tables and of sets
// of pointers, and therefore that of messages. A sanitizer needs its own allocator, so its runs differ from
// the others.
#include <absl/container/flat_hash_set.h>
#include <absl/hash/hash.h>
#include <sys/mman.h>

#include <bit>
#include <cstdlib>
#include <cstring>

#include "test/sim/os/internal.h"

#if !defined(CURVEFS_ASAN) && !defined(CURVEFS_TSAN)
// Abseil seeds its hashes with this address, which would otherwise be in a shared library.
const void* const absl::hash_internal::MixingHashState::kSeed = &kSeed;
// Debian compiles Abseil with assertions, and its hash tables then place elements at random.
bool absl::container_internal::ShouldInsertBackwards(size_t, const ctrl_t*) {
  return false;
}

namespace {

constexpr uintptr_t kHeapStart = uintptr_t{1} << 44, kHeapBytes = uintptr_t{8} << 30;

// Precedes each allocation. Together they have 2^order bytes.
struct Block {
  Block* next_free;
  size_t order;
};
Block* free_blocks[64];
uintptr_t heap_used = 0;

// This must precede the start of the Go runtime, whose heap has a random address.
[[gnu::constructor(101)]] void MapHeap() {
  void* const start = reinterpret_cast<void*>(kHeapStart);
  CURVEFS_CHECK(::mmap(start, kHeapBytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE,
                       -1, 0) == start);
  ::madvise(start, kHeapBytes, MADV_HUGEPAGE);
}

}  // namespace

[[gnu::noinline]] void* operator new(size_t size) {
  if (!curvefs::sim::os::current_task) return std::malloc(size);
  const size_t order = std::bit_width(size + sizeof(Block));
  if (Block* block = free_blocks[order]) {
    free_blocks[order] = block->next_free;
    return block + 1;
  }
  auto* block = reinterpret_cast<Block*>(kHeapStart + heap_used);
  heap_used += size_t{1} << order;
  CURVEFS_CHECK(heap_used < kHeapBytes);
  block->order = order;
  return block + 1;
}

[[gnu::noinline]] void operator delete(void* pointer) noexcept {
  if (reinterpret_cast<uintptr_t>(pointer) - kHeapStart >= kHeapBytes) return std::free(pointer);
  Block* block = static_cast<Block*>(pointer) - 1;
  // Overwriting the start makes most uses after this call crash.
  std::memset(pointer, 0xdb, std::min<size_t>(size_t{1} << block->order, 256) - sizeof(Block));
  block->next_free = std::exchange(free_blocks[block->order], block);
}

void operator delete(void* pointer, size_t) noexcept {
  operator delete(pointer);
}
#endif
