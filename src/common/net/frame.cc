#include "common/net/frame.h"

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/hash.h"

namespace curvefs::net {
namespace {

// Covers the first 16 bytes of the header.
uint32_t HeaderChecksum(const char* header) {
  return static_cast<uint32_t>(Xxh3({header, 16}));
}
uint32_t PayloadChecksum(std::string_view payload) {
  return static_cast<uint32_t>(Xxh3(payload));
}

}  // namespace

BufferSlice RetainPayload(const Frame& frame) {
  if (!frame.buffer) return BufferSlice::CopyOf(frame.payload);
  return {frame.buffer, static_cast<size_t>(frame.payload.data() - frame.buffer->data()),
          frame.payload.size()};
}

void EncodeFrameHeader(const Frame& frame, char out[kFrameHeaderSize]) {
  auto put = [&, at = size_t{0}](auto v) mutable {
    std::memcpy(out + at, &v, sizeof v);
    at += sizeof v;
    return at;
  };
  put(static_cast<uint32_t>(frame.payload.size()));
  put(frame.type);
  put(frame.flags);
  put(frame.id);
  put(HeaderChecksum(out));
  put(PayloadChecksum(frame.payload));
}

void AppendFrame(const Frame& frame, std::string* out) {
  char header[kFrameHeaderSize];
  EncodeFrameHeader(frame, header);
  out->append(header, kFrameHeaderSize);
  out->append(frame.payload);
}

Result<size_t> ParseFrame(std::string_view bytes, size_t max_payload, Frame* frame, size_t* size) {
  *size = kFrameHeaderSize;
  if (bytes.size() < kFrameHeaderSize) return 0;
  const char* p = bytes.data();
  if (GetLe<uint32_t>(p + 16) != HeaderChecksum(p))
    return Fail(Code::kCorrupt, "checksum mismatch in a frame header");
  const size_t length = GetLe<uint32_t>(p);
  if (length > max_payload) {
    return Fail(Code::kTooBig,
                fmt::format("a frame of {} bytes exceeds the limit of {} bytes", length, max_payload));
  }
  frame->type = GetLe<uint16_t>(p + 4);
  frame->flags = GetLe<uint16_t>(p + 6);
  frame->id = GetLe<uint64_t>(p + 8);
  *size = kFrameHeaderSize + length;
  if (bytes.size() < *size) return 0;
  frame->payload = bytes.substr(kFrameHeaderSize, length);
  if (GetLe<uint32_t>(p + 20) != PayloadChecksum(frame->payload)) {
    return Fail(Code::kCorrupt,
                fmt::format("checksum mismatch in the payload of a frame of type {}", frame->type));
  }
  return *size;
}

}  // namespace curvefs::net
