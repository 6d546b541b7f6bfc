// Reference-counted byte buffers. They let the payload of a write request enter the write cache, and a cached
// block reach the kernel, without a copy.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string_view>
#include <vector>

namespace curvefs {

// A fixed-size, uninitialized block of memory, page-aligned if it is at least one page long. Buffers of 32
// KiB or more are recycled through bounded pools, because each newly mapped page costs a page fault. Make is
// thread-safe; callers synchronize access to the bytes.
class Buffer {
 public:
  static std::shared_ptr<Buffer> Make(size_t size);
  static void ClearPools();  // Frees the buffers that are waiting for reuse. Thread-safe.
  ~Buffer();
  Buffer(const Buffer&) = delete;
  Buffer& operator=(const Buffer&) = delete;

  char* data() { return data_; }
  const char* data() const { return data_; }
  size_t size() const { return size_; }

 private:
  Buffer(char* data, size_t size, size_t capacity) : data_(data), size_(size), capacity_(capacity) {}
  char* data_;
  size_t size_;
  size_t capacity_;  // The allocated size in bytes; size_ <= capacity_.
};

// A byte range of a Buffer. A slice without a buffer represents `size` zero bytes (a hole).
struct BufferSlice {
  std::shared_ptr<Buffer> buffer;
  size_t offset = 0;
  size_t size = 0;

  bool is_zero() const { return buffer == nullptr; }
  const char* data() const { return buffer->data() + offset; }  // Not valid for a zero slice.
  std::string_view view() const { return {data(), size}; }
  BufferSlice Sub(size_t at, size_t n) const { return {buffer, offset + at, n}; }

  static BufferSlice CopyOf(std::string_view bytes);
  static BufferSlice Zeros(size_t n) { return {nullptr, 0, n}; }
};

// A sequence of bytes that is stored in several slices.
using BufferList = std::vector<BufferSlice>;
size_t TotalSize(const BufferList& list);
// Copies all bytes of `list` to `out` (TotalSize bytes); zero slices become zeros.
void CopyOut(const BufferList& list, char* out);

// Calls `visit` for consecutive, non-empty pieces of `list`. Zero slices yield static memory.
void ForEachPiece(const BufferList& list, const std::function<void(const char*, size_t)>& visit);

// A position in a BufferList, for copying it out in steps.
struct BufferCursor {
  size_t slice = 0, offset = 0;

  // Copies the next `n` bytes, or fewer at the end of `list`, and returns their number.
  size_t CopyOut(const BufferList& list, char* out, size_t n);
};

}  // namespace curvefs
