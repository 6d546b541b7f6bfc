// The format of a journal segment: a header block, then frames, then zeros. See docs/reference/formats.md.
//
// Frame checksums are seeded with the segment's random salt. Foreign bytes therefore cannot be mistaken for a
// frame, whether they are stale disk blocks or a copy of a journal that a user stored as an inline file.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "common/base/ids.h"
#include "common/base/status.h"

namespace curvefs::kv {

inline constexpr uint32_t kJournalVersion = 1;
// A whole block, so that writing frames never rewrites it.
inline constexpr size_t kSegmentHeaderBytes = 4096;
inline constexpr size_t kFrameHeaderBytes = 32;
inline constexpr size_t kFrameTrailerBytes = 8;
inline constexpr size_t kFrameAlign = 8;

struct SegmentHeader {
  Seq first = 0;    // The first frame's sequence number. Supersedes frames >= first in older segments.
  Seq durable = 0;  // The last durable sequence number when the segment was created: first - 1.
  uint64_t salt = 0;
  uint64_t size = 0;            // The file size in bytes.
  uint32_t payload_format = 0;  // PayloadFormat::number
};

// Returns kSegmentHeaderBytes bytes.
std::string EncodeSegmentHeader(const SegmentHeader& header);
// Returns kCorrupt or kUnsupportedVersion on failure. The caller adds the file name to the message.
Result<SegmentHeader> DecodeSegmentHeader(std::string_view block);

struct FrameHeader {
  Seq seq = 0;
  Seq durable = 0;      // The last durable sequence number when the frame was written; durable < seq.
  uint32_t length = 0;  // The payload size in bytes.
  uint32_t count = 0;   // The number of records in the payload.
};

// Returns the size on disk of a frame with `length` bytes of payload.
constexpr size_t FrameSize(size_t length) {
  return kFrameHeaderBytes + (length + kFrameAlign - 1) / kFrameAlign * kFrameAlign + kFrameTrailerBytes;
}

// Appends a frame to `out`, leaving `durable` and the checksums for StampFrame to fill in.
void AppendFrame(std::string* out, Seq seq, uint32_t count, std::string_view encoded);
// Returns the size of the frame that AppendFrame wrote at `frame`.
size_t UnstampedFrameSize(const char* frame);
// Fills in `durable` and the checksums and returns the frame's sequence number. A frame may be stamped again
// with other values.
Seq StampFrame(char* frame, Seq durable, uint64_t salt);

// Decodes the frame header at the start of `bytes`, or returns nullopt if it is invalid. Does not check the
// payload.
std::optional<FrameHeader> DecodeFrameHeader(std::string_view bytes, uint64_t salt);
// Returns true if `bytes` starts with the complete frame for `header` and its checksum matches.
bool IsFrameIntact(std::string_view bytes, const FrameHeader& header, uint64_t salt);

// Convert between a first sequence number and a file name such as "journal-00000000000000000042.log".
std::string SegmentName(Seq first);
std::optional<Seq> ParseSegmentName(std::string_view name);

}  // namespace curvefs::kv
