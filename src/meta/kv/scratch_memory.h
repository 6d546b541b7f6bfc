// Memory for temporary tables that may be larger than the machine's memory, such as those of fsck.
#pragma once

#include <array>
#include <memory>
#include <memory_resource>
#include <span>
#include <vector>

#include "common/base/deferred_task.h"
#include "common/base/mutex.h"
#include "meta/kv/store.h"

namespace curvefs::kv {

// Takes its first `heap_bytes` from the heap, and the rest from a mapping of an unnamed file in $TMPDIR or
// /var/tmp. A thread unmaps that file's pages whenever the process has more than 128 MiB of files resident.
// Pointers stay valid, because the next access maps a page again. If the file cannot be created or extended,
// the heap is used, with a warning. Only small blocks are reused before destruction. Not thread-safe.
class ScratchMemory final : public std::pmr::memory_resource {
 public:
  explicit ScratchMemory(size_t heap_bytes = 32 << 20) : heap_bytes_(heap_bytes) {}
  ~ScratchMemory() override;

 private:
  static constexpr size_t kAlignment = 16, kMaxReusedBytes = 4096;

  void* do_allocate(size_t bytes, size_t alignment) override;
  void do_deallocate(void* block, size_t bytes, size_t alignment) override;
  bool do_is_equal(const memory_resource& other) const noexcept override { return this == &other; }

  std::span<char> AddSegment(size_t bytes);
  std::span<char> MapFile(size_t bytes);  // Returns an empty span on failure.
  void UnmapPagesIfLarge();

  size_t heap_bytes_;  // What may still come from the heap.
  std::vector<std::unique_ptr<char[]>> heap_segments_;
  std::span<char> unused_;                                            // The rest of the newest segment.
  std::array<void*, kMaxReusedBytes / kAlignment + 1> free_lists_{};  // By size.
  int file_ = -1;
  size_t file_bytes_ = 0;
  Mutex mu_;
  std::vector<std::span<char>> mappings_ CURVEFS_GUARDED_BY(mu_);
  std::unique_ptr<DeferredTask> unmapper_;
};

// Creates an empty store in its own ScratchMemory. It has no durable state, so do not call Load or Save.
std::unique_ptr<KVStore> MakeScratchStore();

}  // namespace curvefs::kv
