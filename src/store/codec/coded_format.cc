#include "store/codec/coded_format.h"

#include <lz4.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <zstd.h>

#include <algorithm>
#include <array>
#include <cstring>

#include "common/base/bytes.h"
#include "common/base/fork_guard.h"
#include "common/base/format.h"

namespace curvefs::store {
namespace {

constexpr uint32_t kRawBit = uint32_t{1} << 31;
constexpr uint64_t kIndexNumber = ~uint64_t{0};  // The nonce for the index.
constexpr int kZstdLevel = 1;
constexpr std::array<std::string_view, 3> kNames = {"none", "lz4", "zstd"};

uint32_t FramesOf(uint64_t length) {
  return static_cast<uint32_t>((length + kFrameBytes - 1) / kFrameBytes);
}

DataKey KeyOfObject(const DataKey& key, std::string_view salt, std::string_view name) {
  return HmacSha256(key.view(), std::string("curvefs object key 1:").append(salt).append(name));
}

// Returns the AEAD associated data of a frame or of the index.
std::string MakeAssociatedData(std::string_view header, std::string_view name, uint64_t number) {
  std::string bound(header);
  bound += name;
  PutLe<uint64_t>(&bound, number);
  return bound;
}

struct FreeZstd {
  void operator()(ZSTD_CCtx* c) const { ZSTD_freeCCtx(c); }
  void operator()(ZSTD_DCtx* c) const { ZSTD_freeDCtx(c); }
};

// Compresses to `out`, which has space for kFrameBytes. Returns the compressed size, or 0 if it would not be
// smaller.
size_t Compress(Compression compression, std::string_view plain, char* out) {
  const size_t capacity = plain.size() - 1;
  if (compression == Compression::kLz4 && capacity > 0) {
    const int n =
        LZ4_compress_default(plain.data(), out, static_cast<int>(plain.size()), static_cast<int>(capacity));
    return n > 0 ? static_cast<size_t>(n) : 0;
  }
  if (compression == Compression::kZstd && capacity > 0) {
    thread_local std::unique_ptr<ZSTD_CCtx, FreeZstd> context(ZSTD_createCCtx());
    const size_t n = ZSTD_compressCCtx(context.get(), out, capacity, plain.data(), plain.size(), kZstdLevel);
    return ZSTD_isError(n) ? 0 : n;
  }
  return 0;
}

// Returns true if `compressed` decompresses to exactly `n` bytes.
bool Decompress(Compression compression, std::string_view compressed, char* out, size_t n) {
  if (compression == Compression::kLz4) {
    return LZ4_decompress_safe(compressed.data(), out, static_cast<int>(compressed.size()),
                               static_cast<int>(n)) == static_cast<int>(n);
  }
  thread_local std::unique_ptr<ZSTD_DCtx, FreeZstd> context(ZSTD_createDCtx());
  return ZSTD_decompressDCtx(context.get(), out, n, compressed.data(), compressed.size()) == n;
}

std::string MakeHeader(Compression compression, bool encrypted, uint64_t length, std::string_view salt) {
  std::string header(kCodedMagic);
  PutLe<uint32_t>(&header, kCodedVersion);
  PutLe<uint8_t>(&header, static_cast<uint8_t>(compression));
  PutLe<uint8_t>(&header, encrypted ? 1 : 0);
  PutLe<uint16_t>(&header, 0);
  PutLe<uint32_t>(&header, static_cast<uint32_t>(kFrameBytes));
  PutLe<uint32_t>(&header, FramesOf(length));
  PutLe<uint64_t>(&header, length);
  header += salt;
  return header;
}

Status AuthenticationError(std::string_view what) {
  return {Code::kCorrupt, fmt::format("{} failed authentication: it was modified, belongs to another object, "
                                      "or was encrypted with another key",
                                      what)};
}

}  // namespace

std::string_view CompressionName(Compression c) {
  return kNames[static_cast<size_t>(c)];
}

Result<Compression> ParseCompression(std::string_view name) {
  const auto found = std::ranges::find(kNames, name);
  if (found == kNames.end()) {
    return Fail(Code::kInvalid, fmt::format("unknown compression '{}'; use none, lz4 or zstd", name));
  }
  return static_cast<Compression>(found - kNames.begin());
}

Result<CodedHeader> ParseCodedHeader(std::string_view bytes) {
  ByteReader reader(bytes.substr(0, kCodedHeaderBytes));
  const auto magic = reader.Bytes(kCodedMagic.size());
  const auto version = reader.Le<uint32_t>();
  const auto compression = reader.Le<uint8_t>();
  const auto encrypted = reader.Le<uint8_t>();
  const auto reserved = reader.Le<uint16_t>();
  const auto frame_bytes = reader.Le<uint32_t>();
  CodedHeader h;
  h.frames = reader.Le<uint32_t>();
  h.length = reader.Le<uint64_t>();
  h.salt = reader.Bytes(kCodedSaltBytes);
  if (!reader.ok() || magic != kCodedMagic)
    return Fail(Code::kCorrupt, "it has no compression or encryption header");
  if (version > kCodedVersion) {
    return Fail(Code::kUnsupportedVersion,
                fmt::format("it has encoding version {}, but this program supports up to {}; upgrade CurveFS",
                            version, kCodedVersion));
  }
  if (version == 0 || compression >= kNames.size() || encrypted > 1 || reserved != 0 ||
      frame_bytes != kFrameBytes || h.length > kBlockSize || h.frames != FramesOf(h.length)) {
    return Fail(Code::kCorrupt, "its compression or encryption header is invalid");
  }
  h.compression = static_cast<Compression>(compression);
  h.encrypted = encrypted == 1;
  h.bytes = bytes.substr(0, kCodedHeaderBytes);
  return h;
}

size_t CodedLayout::FrameLength(uint32_t frame) const {
  return std::min<uint64_t>(kFrameBytes, header_.length - uint64_t{frame} * kFrameBytes);
}

std::string CodedLayout::AssociatedData(uint64_t number) const {
  return MakeAssociatedData(header_.bytes, name_, number);
}

Result<std::shared_ptr<const CodedLayout>> CodedLayout::Make(const ObjectName& name, CodedHeader header,
                                                             std::string_view index, const DataKey* key) {
  std::shared_ptr<CodedLayout> layout(new CodedLayout);
  layout->header_ = std::move(header);
  const CodedHeader& h = layout->header_;
  layout->name_ = name.ToString();
  if (index.size() != h.IndexBytes()) return Fail(Code::kCorrupt, "its frame index is truncated");
  const std::string_view entries = index.substr(0, size_t{h.frames} * 4);
  if (h.encrypted) {
    CURVEFS_CHECK(key != nullptr);
    layout->gcm_.emplace(KeyOfObject(*key, h.salt, layout->name_));
    std::string bound = layout->AssociatedData(kIndexNumber);
    bound += entries;
    if (!layout->gcm_->Open(kIndexNumber, bound, index.substr(entries.size()), nullptr)) {
      return Fail(AuthenticationError("its frame index"));
    }
  }
  uint64_t at = kCodedHeaderBytes + h.IndexBytes();
  layout->offsets_.push_back(at);
  for (uint32_t frame = 0; frame < h.frames; ++frame) {
    const auto entry = GetLe<uint32_t>(entries.data() + size_t{frame} * 4);
    const bool raw = (entry & kRawBit) != 0;
    const size_t stored = entry & ~kRawBit, full = layout->FrameLength(frame);
    if (raw ? stored != full : stored == 0 || stored >= full || h.compression == Compression::kNone) {
      return Fail(Code::kCorrupt, "its frame index is invalid");
    }
    at += stored + (h.encrypted ? Gcm::kTagBytes : 0);
    layout->offsets_.push_back(at);
    layout->raw_.push_back(raw);
  }
  return layout;
}

Status CodedLayout::Decode(uint32_t frame, std::string_view bytes, char* out) const {
  const size_t n = FrameLength(frame);
  if (bytes.size() != end(frame) - begin(frame))
    return {Code::kCorrupt, fmt::format("frame {} is truncated", frame)};
  std::string opened;
  if (gcm_) {
    const size_t stored = bytes.size() - Gcm::kTagBytes;
    if (!raw_[frame]) opened.resize(stored);
    char* to = raw_[frame] ? out : opened.data();
    if (!gcm_->Open(frame, AssociatedData(frame), bytes, to))
      return AuthenticationError(fmt::format("frame {}", frame));
    if (raw_[frame]) return {};
    bytes = opened;
  } else if (raw_[frame]) {
    std::memcpy(out, bytes.data(), n);
    return {};
  }
  if (!Decompress(header_.compression, bytes, out, n)) {
    return {Code::kCorrupt, fmt::format("frame {} cannot be decompressed", frame)};
  }
  return {};
}

std::string EncodeObject(const ObjectName& name, const BufferList& data, Compression compression,
                         const DataKey* key, std::string salt) {
  const uint64_t length = TotalSize(data);
  const std::string text = name.ToString();
  if (salt.empty()) salt.assign(kCodedSaltBytes, '\0');
  if (key != nullptr && salt == std::string(kCodedSaltBytes, '\0')) {
    const ForkGuard guard;
    CURVEFS_CHECK(RAND_bytes(reinterpret_cast<unsigned char*>(salt.data()), kCodedSaltBytes) == 1);
  }
  const std::string header = MakeHeader(compression, key != nullptr, length, salt);
  const uint32_t frames = FramesOf(length);
  const size_t tag = key != nullptr ? Gcm::kTagBytes : 0;
  std::optional<Gcm> gcm;
  if (key != nullptr) gcm.emplace(KeyOfObject(*key, salt, text));

  std::string out;
  out.reserve(header.size() + frames * (4 + tag) + tag + length);
  out = header;
  out.resize(header.size() + frames * size_t{4} + tag);
  std::string gathered(std::min<uint64_t>(length, kFrameBytes), '\0'), compressed(kFrameBytes, '\0');
  BufferCursor cursor;
  for (uint32_t frame = 0; frame < frames; ++frame) {
    const std::string_view plain(gathered.data(), cursor.CopyOut(data, gathered.data(), gathered.size()));
    const size_t smaller = Compress(compression, plain, compressed.data());
    const std::string_view stored = smaller > 0 ? std::string_view(compressed.data(), smaller) : plain;
    const uint32_t entry = static_cast<uint32_t>(stored.size()) | (smaller > 0 ? 0 : kRawBit);
    std::memcpy(out.data() + header.size() + size_t{frame} * 4, &entry, sizeof entry);
    const size_t at = out.size();
    if (gcm) {
      out.resize(at + stored.size() + tag);
      gcm->Seal(frame, MakeAssociatedData(header, text, frame), stored, out.data() + at);
    } else {
      out += stored;
    }
  }
  if (gcm) {
    const size_t index = header.size(), entries = frames * size_t{4};
    std::string bound = MakeAssociatedData(header, text, kIndexNumber);
    bound.append(out, index, entries);
    gcm->Seal(kIndexNumber, bound, {}, out.data() + index + entries);
  }
  return out;
}

}  // namespace curvefs::store
