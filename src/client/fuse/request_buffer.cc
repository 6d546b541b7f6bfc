#include "client/fuse/request_buffer.h"

#include <unistd.h>

#include <algorithm>

#include "client/fuse/abi.h"

namespace curvefs::fuse {
namespace {

// A payload smaller than 1/kMaxWasteFactor of the buffer is copied. The write cache accounts only for the
// bytes of a slice, so a small slice would pin memory beyond the cache's limit.
constexpr size_t kMaxWasteFactor = 4;

}  // namespace

RequestBuffer::RequestBuffer(size_t max_write)
    : max_write_(std::max<size_t>(max_write, FUSE_MIN_READ_BUFFER)),
      buffer_(Buffer::Make(kPayloadAlignment + max_write_)) {}

char* RequestBuffer::start() const {
  return buffer_->data() + kPayloadAlignment - kWriteHeader;
}

ssize_t RequestBuffer::Receive(int fd) {
  if (buffer_ == nullptr) buffer_ = Buffer::Make(kPayloadAlignment + max_write_);
  ssize_t n = ::read(fd, start(), kWriteHeader + max_write_);
  size_ = n > 0 ? static_cast<size_t>(n) : 0;
  return n;
}

BufferSlice RequestBuffer::Retain(std::string_view part) {
  if (part.size() * kMaxWasteFactor < buffer_->size()) return BufferSlice::CopyOf(part);
  size_t offset = static_cast<size_t>(part.data() - buffer_->data());
  return {std::move(buffer_), offset, part.size()};
}

}  // namespace curvefs::fuse
