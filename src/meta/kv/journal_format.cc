#include "meta/kv/journal_format.h"

#include <charconv>
#include <cstring>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/limits.h"

namespace curvefs::kv {
namespace {

constexpr std::string_view kSegmentMagic = "CURVEFSJ";
constexpr uint32_t kFrameMagic = 0x4d524643;  // "CFRM"
constexpr std::string_view kNamePrefix = "journal-";
constexpr std::string_view kNameSuffix = ".log";
constexpr size_t kNameDigits = 20;

// Byte offsets of the frame header fields.
constexpr size_t kLengthAt = 4, kSeqAt = 8, kDurableAt = 16, kCountAt = 24, kHeaderCheckAt = 28;

template <typename T>
void StoreField(char* p, T v) {
  std::memcpy(p, &v, sizeof v);
}

uint32_t HeaderChecksum(const char* frame, uint64_t salt) {
  return static_cast<uint32_t>(Xxh3({frame, kHeaderCheckAt}, salt));
}

}  // namespace

std::string EncodeSegmentHeader(const SegmentHeader& header) {
  std::string block;
  block.reserve(kSegmentHeaderBytes);
  block.append(kSegmentMagic);
  PutLe<uint32_t>(&block, kJournalVersion);
  PutLe<uint32_t>(&block, kSegmentHeaderBytes);
  PutLe<uint64_t>(&block, header.first);
  PutLe<uint64_t>(&block, header.durable);
  PutLe<uint64_t>(&block, header.salt);
  PutLe<uint64_t>(&block, header.size);
  PutLe<uint32_t>(&block, header.payload_format);
  block.resize(kSegmentHeaderBytes - sizeof(uint64_t));
  PutLe<uint64_t>(&block, Xxh3(block));
  return block;
}

Result<SegmentHeader> DecodeSegmentHeader(std::string_view block) {
  if (block.size() < kSegmentHeaderBytes) return Fail(Code::kCorrupt, "the segment header is truncated");
  block = block.substr(0, kSegmentHeaderBytes);
  if (!block.starts_with(kSegmentMagic))
    return Fail(Code::kCorrupt, "the segment header has a bad magic number");
  size_t checked = kSegmentHeaderBytes - sizeof(uint64_t);
  if (Xxh3(block.substr(0, checked)) != GetLe<uint64_t>(block.data() + checked))
    return Fail(Code::kCorrupt, "checksum mismatch in the segment header");
  ByteReader in(block.substr(kSegmentMagic.size()));
  auto version = in.Le<uint32_t>();
  auto header_size = in.Le<uint32_t>();
  if (version > kJournalVersion) {
    return Fail(Code::kUnsupportedVersion,
                fmt::format("journal format version {} is not supported (this program reads up to version "
                            "{}); upgrade CurveFS",
                            version, kJournalVersion));
  }
  SegmentHeader header;
  header.first = in.Le<uint64_t>();
  header.durable = in.Le<uint64_t>();
  header.salt = in.Le<uint64_t>();
  header.size = in.Le<uint64_t>();
  header.payload_format = in.Le<uint32_t>();
  if (version == 0 || header_size != kSegmentHeaderBytes || header.first == 0 ||
      header.durable >= header.first)
    return Fail(Code::kCorrupt, "the segment header has invalid fields");
  return header;
}

void AppendFrame(std::string* out, Seq seq, uint32_t count, std::string_view encoded) {
  size_t start = out->size();
  size_t size = FrameSize(encoded.size());
  out->resize_and_overwrite(start + size, [&](char* data, size_t) {
    char* frame = data + start;
    StoreField<uint32_t>(frame, kFrameMagic);
    StoreField<uint32_t>(frame + kLengthAt, static_cast<uint32_t>(encoded.size()));
    StoreField<uint64_t>(frame + kSeqAt, seq);
    StoreField<uint64_t>(frame + kDurableAt, 0);
    StoreField<uint32_t>(frame + kCountAt, count);
    StoreField<uint32_t>(frame + kHeaderCheckAt, 0);
    std::memcpy(frame + kFrameHeaderBytes, encoded.data(), encoded.size());
    std::memset(frame + kFrameHeaderBytes + encoded.size(), 0, size - kFrameHeaderBytes - encoded.size());
    return start + size;
  });
}

size_t UnstampedFrameSize(const char* frame) {
  return FrameSize(GetLe<uint32_t>(frame + kLengthAt));
}

Seq StampFrame(char* frame, Seq durable, uint64_t salt) {
  StoreField<uint64_t>(frame + kDurableAt, durable);
  StoreField<uint32_t>(frame + kHeaderCheckAt, HeaderChecksum(frame, salt));
  size_t checked = UnstampedFrameSize(frame) - kFrameTrailerBytes;
  StoreField<uint64_t>(frame + checked, Xxh3({frame, checked}, salt));
  return GetLe<uint64_t>(frame + kSeqAt);
}

std::optional<FrameHeader> DecodeFrameHeader(std::string_view bytes, uint64_t salt) {
  if (bytes.size() < kFrameHeaderBytes || GetLe<uint32_t>(bytes.data()) != kFrameMagic) return std::nullopt;
  if (GetLe<uint32_t>(bytes.data() + kHeaderCheckAt) != HeaderChecksum(bytes.data(), salt))
    return std::nullopt;
  FrameHeader header{.seq = GetLe<uint64_t>(bytes.data() + kSeqAt),
                     .durable = GetLe<uint64_t>(bytes.data() + kDurableAt),
                     .length = GetLe<uint32_t>(bytes.data() + kLengthAt),
                     .count = GetLe<uint32_t>(bytes.data() + kCountAt)};
  if (header.length > kMaxBatchBytes || header.durable >= header.seq) return std::nullopt;
  return header;
}

bool IsFrameIntact(std::string_view bytes, const FrameHeader& header, uint64_t salt) {
  size_t size = FrameSize(header.length);
  if (bytes.size() < size) return false;
  size_t checked = size - kFrameTrailerBytes;
  return Xxh3(bytes.substr(0, checked), salt) == GetLe<uint64_t>(bytes.data() + checked);
}

std::string SegmentName(Seq first) {
  return fmt::format("{}{:0{}}{}", kNamePrefix, first, kNameDigits, kNameSuffix);
}

std::optional<Seq> ParseSegmentName(std::string_view name) {
  if (name.size() != kNamePrefix.size() + kNameDigits + kNameSuffix.size()) return std::nullopt;
  Seq first = 0;
  std::from_chars(name.data() + kNamePrefix.size(), name.data() + name.size(), first);
  if (first == 0 || SegmentName(first) != name) return std::nullopt;
  return first;
}

}  // namespace curvefs::kv
