// Frames, the unit of transfer on a connection: a 24-byte header and a payload. See
// docs/reference/formats.md.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "common/base/buffer.h"
#include "common/base/limits.h"
#include "common/base/status.h"

namespace curvefs::net {

using FrameType = uint16_t;
// Types below kFirstUserType belong to the transport. The application defines the others.
inline constexpr FrameType kHello = 1;    // The first frame in each direction.
inline constexpr FrameType kGoodbye = 2;  // The last frame. Its payload is the reason for closing.
inline constexpr FrameType kPing = 3;     // Requests a kPong.
inline constexpr FrameType kPong = 4;
inline constexpr FrameType kCancel = 5;  // The client no longer waits for the reply with this id.
inline constexpr FrameType kFirstUserType = 256;

// Frame flags.
inline constexpr uint16_t kReply = 1;  // The frame is the reply to the request with the same id.
inline constexpr uint16_t kError = 2;  // With kReply: the payload is an encoded Status (see hello.h).
inline constexpr uint16_t kKnownFlags = kReply | kError;

inline constexpr size_t kFrameHeaderSize = 24;
// Large enough for the largest Raft entry and its envelope.
inline constexpr size_t kMaxPayload = kMaxBatchBytes + (1 << 20);

struct Frame {
  FrameType type = 0;
  uint16_t flags = 0;
  uint64_t id = 0;           // Matches a reply to its request. 0 for a one-way message.
  std::string_view payload;  // Not owned.
  std::shared_ptr<Buffer>
      buffer;  // If set, it contains the payload, which can then be retained without a copy.
};

// Returns the payload. Copies it only if the frame has no buffer.
BufferSlice RetainPayload(const Frame& frame);

void EncodeFrameHeader(const Frame& frame, char out[kFrameHeaderSize]);
void AppendFrame(const Frame& frame, std::string* out);

// Parses the frame at the start of `bytes` and returns its size. frame->payload points into `bytes`. Returns
// 0 if the frame is incomplete; *size is then the total number of bytes needed, or kFrameHeaderSize if the
// header is incomplete. Returns kCorrupt on a checksum mismatch and kTooBig if the payload exceeds
// `max_payload`.
Result<size_t> ParseFrame(std::string_view bytes, size_t max_payload, Frame* frame, size_t* size);

}  // namespace curvefs::net
