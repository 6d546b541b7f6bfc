#include "meta/kv/scratch_memory.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <fstream>
#include <utility>

#include "common/base/log.h"

#ifdef CURVEFS_ASAN
#include <sanitizer/asan_interface.h>
#endif

namespace curvefs::kv {

ScratchMemory::~ScratchMemory() {
  if (unmapper_) unmapper_->Stop();
  const MutexLock lock(mu_);
  for (const std::span<char> mapping : mappings_) ::munmap(mapping.data(), mapping.size());
  if (file_ >= 0) ::close(file_);
}

void* ScratchMemory::do_allocate(size_t bytes, size_t alignment) {
  CURVEFS_CHECK(alignment <= kAlignment);
  const size_t units = std::max<size_t>((bytes + kAlignment - 1) / kAlignment, 1);
  if (units < free_lists_.size() && free_lists_[units] != nullptr)
    return std::exchange(free_lists_[units], *static_cast<void**>(free_lists_[units]));
  if (unused_.size() < units * kAlignment) unused_ = AddSegment(units * kAlignment);
  return std::exchange(unused_, unused_.subspan(units * kAlignment)).data();
}

void ScratchMemory::do_deallocate(void* block, size_t bytes, size_t) {
#ifdef CURVEFS_ASAN
  ASAN_UNPOISON_MEMORY_REGION(block, bytes);  // Abseil's B-tree leaves the unused slots of a node poisoned.
#endif
  const size_t units = std::max<size_t>((bytes + kAlignment - 1) / kAlignment, 1);
  if (units < free_lists_.size()) *static_cast<void**>(block) = std::exchange(free_lists_[units], block);
}

std::span<char> ScratchMemory::AddSegment(size_t bytes) {
  constexpr size_t kSegmentBytes = 16 << 20;
  bytes = (bytes + kSegmentBytes - 1) / kSegmentBytes * kSegmentBytes;
  if (bytes > heap_bytes_) {
    if (const std::span<char> mapping = MapFile(bytes); !mapping.empty()) return mapping;
    LogWarning(
        "failed to extend a temporary file, so memory is used instead; set TMPDIR to a disk with space",
        {{"error", std::strerror(errno)}});
    heap_bytes_ = SIZE_MAX;
  }
  heap_bytes_ -= bytes;
  return {heap_segments_.emplace_back(std::make_unique_for_overwrite<char[]>(bytes)).get(), bytes};
}

std::span<char> ScratchMemory::MapFile(size_t bytes) {
  const char* dir = std::getenv("TMPDIR");
  if (file_ < 0) file_ = ::open(dir != nullptr ? dir : "/var/tmp", O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
  if (file_ < 0) return {};
  // Without the allocation, a full disk would raise SIGBUS.
  const auto offset = static_cast<off_t>(file_bytes_);
  if ((errno = ::posix_fallocate(file_, offset, static_cast<off_t>(bytes))) != 0) return {};
  void* address = ::mmap(nullptr, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, file_, offset);
  if (address == MAP_FAILED) return {};
  file_bytes_ += bytes;
  if (!unmapper_) {
    unmapper_ =
        std::make_unique<DeferredTask>(std::chrono::milliseconds(20), [this] { UnmapPagesIfLarge(); });
    unmapper_->Schedule();
  }
  const MutexLock lock(mu_);
  return mappings_.emplace_back(static_cast<char*>(address), bytes);
}

void ScratchMemory::UnmapPagesIfLarge() {
  constexpr uint64_t kMaxResidentBytes = 128 << 20;
  uint64_t total = 0, resident = 0, from_files = 0;  // In pages; see proc_pid_statm(5).
  std::ifstream("/proc/self/statm") >> total >> resident >> from_files;
  if (from_files * static_cast<uint64_t>(::sysconf(_SC_PAGESIZE)) > kMaxResidentBytes) {
    std::vector<std::span<char>> mappings;
    {
      const MutexLock lock(mu_);
      mappings = mappings_;
    }
    for (const std::span<char> mapping : mappings) ::madvise(mapping.data(), mapping.size(), MADV_DONTNEED);
  }
  unmapper_->Schedule();
}

}  // namespace curvefs::kv
