// The format of a "coded" object, which is compressed, encrypted or both: a header, an index, and the frames.
// See docs/reference/formats.md. Does no I/O.
//
// The data is split into frames of kFrameBytes that are compressed and encrypted independently, so a range
// can be read without the rest. A frame that does not compress is stored uncompressed.
//
// Nonces are never reused. Each Put derives its own key: the HMAC-SHA256, under the file system's key, of a
// random 16-byte salt and the object's name. Under that key the nonces are the frame numbers, plus one for
// the index.
//
// Frames cannot be moved or exchanged. The associated data of each frame consists of the header, the object's
// name and the frame number. A separate tag authenticates the index.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/buffer.h"
#include "common/base/gcm.h"
#include "common/base/limits.h"
#include "common/base/status.h"
#include "store/codec/data_key.h"
#include "store/object_store.h"

namespace curvefs::store {

enum class Compression : uint8_t { kNone = 0, kLz4 = 1, kZstd = 2 };
std::string_view CompressionName(Compression c);              // "none", "lz4" or "zstd".
Result<Compression> ParseCompression(std::string_view name);  // Returns kInvalid for other names.

inline constexpr std::string_view kCodedMagic{"CFSCODE1", 8};
inline constexpr uint32_t kCodedVersion = 1;
inline constexpr size_t kFrameBytes = 64 << 10;
inline constexpr size_t kCodedHeaderBytes = 48;
inline constexpr size_t kCodedSaltBytes = 16;
inline constexpr size_t kMaxFrames = kBlockSize / kFrameBytes;
// The overhead is the header, the index's tag, and an index entry and a tag for each frame.
static_assert(kCodedHeaderBytes + Gcm::kTagBytes + kMaxFrames * (4 + Gcm::kTagBytes) <= kMaxCodecOverhead);

struct CodedHeader {
  Compression compression = Compression::kNone;
  bool encrypted = false;
  uint64_t length = 0;  // The size of the decoded data.
  uint32_t frames = 0;
  std::string salt;
  std::string bytes;  // The serialized header.

  size_t IndexBytes() const { return frames * 4 + (encrypted ? Gcm::kTagBytes : 0); }
};
// Parses the first kCodedHeaderBytes of an object. Returns kCorrupt or kUnsupportedVersion.
Result<CodedHeader> ParseCodedHeader(std::string_view bytes);

// The frame offsets of one object, and the key that decrypts its frames. Immutable.
class CodedLayout {
 public:
  // `index` is the header.IndexBytes() bytes that follow the header. If the object is encrypted, `key` must
  // not be null, and the index is authenticated. Returns kCorrupt if the index is invalid.
  static Result<std::shared_ptr<const CodedLayout>> Make(const ObjectName& name, CodedHeader header,
                                                         std::string_view index, const DataKey* key);

  uint64_t length() const { return header_.length; }
  uint32_t frames() const { return header_.frames; }
  uint64_t total() const { return offsets_.back(); }                // The size of the encoded object.
  uint64_t begin(uint32_t frame) const { return offsets_[frame]; }  // An offset in the encoded object.
  uint64_t end(uint32_t frame) const { return offsets_[frame + 1]; }
  size_t FrameLength(uint32_t frame) const;  // The decoded size.
  // Decodes `bytes`, which are [begin(frame), end(frame)) of the object, to FrameLength(frame) bytes at
  // `out`. Returns kCorrupt on failure.
  Status Decode(uint32_t frame, std::string_view bytes, char* out) const;

 private:
  CodedLayout() = default;
  std::string AssociatedData(uint64_t number) const;

  CodedHeader header_;
  std::string name_;
  std::vector<uint64_t> offsets_;  // One per frame, plus the end.
  std::vector<bool> raw_;
  std::optional<Gcm> gcm_;
};

// Encodes `data`, which has at most kBlockSize bytes. If `key` is null, it is not encrypted. Only tests pass
// `salt`; by default it is random.
std::string EncodeObject(const ObjectName& name, const BufferList& data, Compression compression,
                         const DataKey* key, std::string salt = {});

}  // namespace curvefs::store
