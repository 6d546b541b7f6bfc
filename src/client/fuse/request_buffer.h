// RequestBuffer is the buffer into which a worker reads requests.
#pragma once

#include <sys/types.h>

#include <memory>
#include <string_view>

#include "common/base/buffer.h"

namespace curvefs::fuse {

// The buffer is laid out so that the payload of a WRITE is page-aligned, and a large payload can be handed
// over without a copy. Not thread-safe.
class RequestBuffer {
 public:
  // `max_write` is the largest WRITE payload in bytes.
  explicit RequestBuffer(size_t max_write);

  // Reads one message. Like read(2), returns its size, 0 at end of file, or -1 with errno set.
  ssize_t Receive(int fd);

  // Returns the last message. Valid until the next Retain() or Receive().
  std::string_view message() const { return {start(), size_}; }

  // Returns a slice that owns `part` of the message. The slice may take over the whole buffer; views into the
  // message then stay valid only while the slice exists.
  BufferSlice Retain(std::string_view part);

 private:
  char* start() const;

  size_t max_write_;
  std::shared_ptr<Buffer> buffer_;
  size_t size_ = 0;
};

}  // namespace curvefs::fuse
