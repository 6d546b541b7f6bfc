#include "common/base/buffer.h"

#include <sys/mman.h>

#include <algorithm>
#include <array>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <deque>
#include <iterator>
#include <new>
#include <vector>

#include "common/base/fork_guard.h"
#include "common/base/mutex.h"

namespace curvefs {
namespace {

constexpr size_t kPage = 4096;
constexpr size_t kHugePage = 2 << 20;
constexpr size_t kMediumFrom = 32 << 10;  // Smaller buffers come directly from malloc.
constexpr size_t kMediumUnit = 16 << 10;  // Medium sizes are rounded up to a multiple of this.
constexpr size_t kMediumMaxBytes = 32 << 20;
constexpr size_t kLargeFrom = 256 << 10;
constexpr size_t kMaxWaste = 64 << 10;
constexpr size_t kLargeMaxBytes = 96 << 20;

// Free medium-sized buffers, in one stack per rounded size. Without the pool, malloc would repeatedly return
// this memory to the kernel, and every page would fault again on its next use.
class MediumPool {
 public:
  static size_t Round(size_t size) { return (size + kMediumUnit - 1) / kMediumUnit * kMediumUnit; }

  // `size` must be a result of Round. Returns null if no such buffer is free.
  char* Acquire(size_t size) {
    const ForkSafeLock lock(mu_);
    auto& stack = free_[size / kMediumUnit];
    if (stack.empty()) return nullptr;
    char* data = stack.back();
    stack.pop_back();
    bytes_ -= size;
    return data;
  }
  void Release(char* data, size_t size) {
    {
      const ForkSafeLock lock(mu_);
      if (bytes_ + size <= kMediumMaxBytes) {
        free_[size / kMediumUnit].push_back(data);
        bytes_ += size;
        return;
      }
    }
    std::free(data);
  }
  void Clear() {
    decltype(free_) dropped;
    {
      const ForkSafeLock lock(mu_);
      dropped.swap(free_);
      bytes_ = 0;
    }
    for (const auto& stack : dropped) {
      for (char* data : stack) std::free(data);
    }
  }

 private:
  Mutex mu_;  // Leaf lock.
  std::array<std::vector<char*>, kLargeFrom / kMediumUnit + 1> free_ CURVEFS_GUARDED_BY(mu_);
  size_t bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
};

// Free large buffers. Only a few sizes are in use. A request accepts a buffer that is up to kMaxWaste too
// large, so that blocks and objects (a block plus a checksum table) share buffers.
class LargePool {
 public:
  // Sets *size to the capacity of the returned buffer. Returns null if no suitable buffer is free.
  char* Acquire(size_t* size) {
    const ForkSafeLock lock(mu_);
    auto newest = std::find_if(free_.rbegin(), free_.rend(), [&](const Entry& e) {
      return e.size >= *size && e.size - *size <= kMaxWaste;
    });
    if (newest == free_.rend()) return nullptr;
    char* data = newest->data;
    *size = newest->size;
    bytes_ -= newest->size;
    free_.erase(std::next(newest).base());
    return data;
  }

  // Evicts the least recently released buffers, so that sizes no longer in use do not fill the pool.
  void Release(char* data, size_t size) {
    std::vector<Entry> dropped;
    {
      const ForkSafeLock lock(mu_);
      free_.push_back({data, size});
      bytes_ += size;
      for (; bytes_ > kLargeMaxBytes; free_.pop_front()) {
        bytes_ -= free_.front().size;
        dropped.push_back(free_.front());
      }
    }
    for (const Entry& e : dropped) std::free(e.data);
  }
  void Clear() {
    std::deque<Entry> dropped;
    {
      const ForkSafeLock lock(mu_);
      dropped.swap(free_);
      bytes_ = 0;
    }
    for (const Entry& e : dropped) std::free(e.data);
  }

 private:
  struct Entry {
    char* data;
    size_t size;
  };
  Mutex mu_;                                        // Leaf lock.
  std::deque<Entry> free_ CURVEFS_GUARDED_BY(mu_);  // Least recently released first.
  size_t bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
};

// Never destroyed: buffers may outlive static destruction.
MediumPool& medium_pool() {
  static auto* p = new MediumPool;
  return *p;
}
LargePool& large_pool() {
  static auto* p = new LargePool;
  return *p;
}

// Large allocations request huge pages, which need one page fault instead of 512 and split direct I/O into
// fewer segments.
char* Allocate(size_t size) {
  if (size < kPage) return static_cast<char*>(std::malloc(size ? size : 1));
  const size_t unit = size < kHugePage ? kPage : kHugePage;
  void* p = std::aligned_alloc(unit, (size + unit - 1) / unit * unit);
  if (p != nullptr && unit == kHugePage) ::madvise(p, size, MADV_HUGEPAGE);  // Best effort.
  return static_cast<char*>(p);
}

}  // namespace

std::shared_ptr<Buffer> Buffer::Make(size_t size) {
  size_t capacity = size;
  char* data = nullptr;
  if (size >= kLargeFrom) {
    data = large_pool().Acquire(&capacity);
  } else if (size >= kMediumFrom) {
    capacity = MediumPool::Round(size);
    data = medium_pool().Acquire(capacity);
  }
  if (data == nullptr) data = Allocate(capacity);
  if (data == nullptr) throw std::bad_alloc();
  return std::shared_ptr<Buffer>(new Buffer(data, size, capacity));
}

void Buffer::ClearPools() {
  medium_pool().Clear();
  large_pool().Clear();
}

Buffer::~Buffer() {
  if (size_ >= kLargeFrom) {
    large_pool().Release(data_, capacity_);
  } else if (size_ >= kMediumFrom) {
    medium_pool().Release(data_, capacity_);
  } else {
    std::free(data_);
  }
}

BufferSlice BufferSlice::CopyOf(std::string_view bytes) {
  BufferSlice s{Buffer::Make(bytes.size()), 0, bytes.size()};
  std::memcpy(s.buffer->data(), bytes.data(), bytes.size());
  return s;
}

size_t TotalSize(const BufferList& list) {
  size_t n = 0;
  for (const auto& s : list) n += s.size;
  return n;
}

void CopyOut(const BufferList& list, char* out) {
  BufferCursor().CopyOut(list, out, SIZE_MAX);
}

size_t BufferCursor::CopyOut(const BufferList& list, char* out, size_t n) {
  size_t copied = 0;
  while (copied < n && slice < list.size()) {
    const BufferSlice& from = list[slice];
    const size_t step = std::min(n - copied, from.size - offset);
    if (from.is_zero()) {
      std::memset(out + copied, 0, step);
    } else {
      std::memcpy(out + copied, from.data() + offset, step);
    }
    copied += step;
    offset += step;
    if (offset == from.size) *this = {.slice = slice + 1};
  }
  return copied;
}

void ForEachPiece(const BufferList& list, const std::function<void(const char*, size_t)>& visit) {
  static char zeros[64 << 10];  // Never written.
  for (const BufferSlice& slice : list) {
    const size_t step = slice.is_zero() ? sizeof zeros : slice.size;
    for (size_t at = 0; at < slice.size; at += step)
      visit(slice.is_zero() ? zeros : slice.data(), std::min(step, slice.size - at));
  }
}

}  // namespace curvefs
