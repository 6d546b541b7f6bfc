#include "store/codec/codec_store.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "common/base/format.h"
#include "common/base/timed_calls.h"
#include "store/forwarding_store.h"
#include "store/object_lru.h"

namespace curvefs::store {
namespace {

constexpr size_t kMaxLayouts = 4096;  // The size of the layout cache. An entry takes a few hundred bytes.
// If an object's layout is not cached, a read of this size or from offset 0 fetches the whole object in one
// request, instead of the header, the index and the frames in three.
constexpr size_t kWholeFrom = 64 << 10;

class CodecStore final : public ForwardingStore {
 public:
  CodecStore(std::unique_ptr<ObjectStore> inner, CodecOptions options)
      : ForwardingStore(std::move(inner)), options_(std::move(options)) {}

  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override;
  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override;
  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override;
  Result<ObjectStat> Stat(const ObjectName& name) override;
  Status ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) override {
    return inner_->ListDetails(
        from, [&](const ObjectDetails& o) { return visit({.name = o.name, .written = o.written}); }, foreign);
  }

 private:
  using Layout = std::shared_ptr<const CodedLayout>;
  struct CachedLayout {
    uint32_t digest;
    Layout layout;
  };

  Result<Layout> MakeLayout(const ObjectName& name, std::string_view header,
                            const std::function<Result<std::string_view>(size_t)>& index);
  Result<Layout> LoadLayout(const ObjectName& name, uint32_t digest);
  Result<Layout> LayoutOfWhole(const ObjectName& name, std::string_view bytes);
  Status CheckRange(const ObjectName& name, const CodedLayout& layout, uint64_t offset, size_t n) const;
  // Decodes the data range [offset, offset + n). `bytes` is the encoded object from offset `base` on.
  Status DecodeRange(const ObjectName& name, const CodedLayout& layout, std::string_view bytes, uint64_t base,
                     uint64_t offset, char* out, size_t n) const;

  const CodecOptions options_;
  ObjectLru<CachedLayout> layouts_{kMaxLayouts};
};

// `index(n)` returns the `n` bytes that follow the header.
Result<CodecStore::Layout> CodecStore::MakeLayout(
    const ObjectName& name, std::string_view header_bytes,
    const std::function<Result<std::string_view>(size_t)>& index) {
  auto header = ParseCodedHeader(header_bytes);
  if (!header) return Fail(WithObjectName(name, header.error()));
  if (header->encrypted != options_.encrypted) {
    return Fail(Code::kCorrupt,
                fmt::format("object {} is {}, unlike the file system, so this file system did not write it",
                            name.ToString(), header->encrypted ? "encrypted" : "not encrypted"));
  }
  if (header->encrypted && !options_.key) {
    return Fail(Code::kAccessDenied,
                fmt::format("object {} is encrypted, and the file system was opened without its key; pass "
                            "--encrypt-passphrase-file or --encrypt-rsa-key",
                            name.ToString()));
  }
  ASSIGN_OR_RETURN(const std::string_view index_bytes, index(header->IndexBytes()));
  auto layout =
      CodedLayout::Make(name, *std::move(header), index_bytes, options_.key ? &*options_.key : nullptr);
  if (!layout) return Fail(WithObjectName(name, layout.error()));
  return *std::move(layout);
}

Result<CodecStore::Layout> CodecStore::LoadLayout(const ObjectName& name, uint32_t digest) {
  std::string header(kCodedHeaderBytes, '\0'), index_bytes;
  RETURN_IF_ERROR(inner_->Read(name, digest, 0, header.data(), header.size()));
  return MakeLayout(name, header, [&](size_t n) -> Result<std::string_view> {
    index_bytes.resize(n);
    RETURN_IF_ERROR(inner_->Read(name, digest, kCodedHeaderBytes, index_bytes.data(), n));
    return std::string_view(index_bytes);
  });
}

Result<CodecStore::Layout> CodecStore::LayoutOfWhole(const ObjectName& name, std::string_view bytes) {
  ASSIGN_OR_RETURN(Layout layout, MakeLayout(name, bytes, [&](size_t n) -> Result<std::string_view> {
                     return bytes.substr(kCodedHeaderBytes, n);
                   }));
  if (layout->total() != bytes.size()) {
    return Fail(WithObjectName(name, {Code::kCorrupt, "its size does not match its frame index"}));
  }
  return layout;
}

Status CodecStore::CheckRange(const ObjectName& name, const CodedLayout& layout, uint64_t offset,
                              size_t n) const {
  if (offset <= layout.length() && n <= layout.length() - offset) return {};
  return {Code::kCorrupt, fmt::format("object {}: a read up to offset {} exceeds its size of {}",
                                      name.ToString(), offset + n, layout.length())};
}

Status CodecStore::DecodeRange(const ObjectName& name, const CodedLayout& layout, std::string_view bytes,
                               uint64_t base, uint64_t offset, char* out, size_t n) const {
  std::string part;
  for (uint64_t at = offset; at < offset + n;) {
    const auto frame = static_cast<uint32_t>(at / kFrameBytes);
    const uint64_t start = uint64_t{frame} * kFrameBytes, stop = start + layout.FrameLength(frame);
    const size_t take = std::min(stop, offset + n) - at;
    const bool all = take == stop - start;
    if (!all) part.resize(stop - start);
    Status s = layout.Decode(
        frame, bytes.substr(layout.begin(frame) - base, layout.end(frame) - layout.begin(frame)),
        all ? out : part.data());
    if (!s.ok()) return WithObjectName(name, s);
    if (!all) std::memcpy(out, part.data() + (at - start), take);
    out += take;
    at += take;
  }
  return {};
}

Result<uint32_t> CodecStore::Put(const ObjectName& name, const BufferList& data) {
  if (TotalSize(data) > kBlockSize) return Fail(ObjectTooLarge(name));
  if (options_.encrypted && !options_.key) {
    return Fail(Code::kAccessDenied,
                "cannot write to an encrypted file system that was opened without its key; pass "
                "--encrypt-passphrase-file or --encrypt-rsa-key");
  }
  const std::string coded =
      EncodeObject(name, data, options_.compression, options_.key ? &*options_.key : nullptr);
  return inner_->Put(name, {BufferSlice::CopyOf(coded)});
}

Status CodecStore::Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) {
  if (name.foreign) return inner_->Read(name, digest, offset, out, n);
  const auto cached = layouts_.Find(name);
  Layout layout = cached != nullptr && cached->digest == digest ? cached->layout : nullptr;
  if (layout == nullptr && !name.hint.packed && (n >= kWholeFrom || offset == 0)) {
    auto bytes = inner_->ReadWhole(name, digest);
    // Damage in another part of the object must not fail this read.
    if (!bytes && bytes.error().code() != Code::kCorrupt) return bytes.error();
    if (bytes) {
      const std::string_view whole((*bytes)->data(), (*bytes)->size());
      ASSIGN_OR_RETURN(layout, LayoutOfWhole(name, whole));
      layouts_.Insert(name, std::make_shared<CachedLayout>(digest, layout));
      RETURN_IF_ERROR(CheckRange(name, *layout, offset, n));
      return DecodeRange(name, *layout, whole, 0, offset, out, n);
    }
  }
  if (layout == nullptr) {
    ASSIGN_OR_RETURN(layout, LoadLayout(name, digest));
    layouts_.Insert(name, std::make_shared<CachedLayout>(digest, layout));
  }
  RETURN_IF_ERROR(CheckRange(name, *layout, offset, n));
  if (n == 0) return {};
  const auto first = static_cast<uint32_t>(offset / kFrameBytes);
  const auto last = static_cast<uint32_t>((offset + n - 1) / kFrameBytes);
  const uint64_t base = layout->begin(first);
  const size_t size = layout->end(last) - base;
  const auto read = [&](char* to) { return inner_->Read(name, digest, base, to, size); };
  ASSIGN_OR_RETURN(const auto bytes, ReadIntoNewBuffer(size, read));
  return DecodeRange(name, *layout, {bytes->data(), bytes->size()}, base, offset, out, n);
}

Result<std::shared_ptr<Buffer>> CodecStore::ReadWhole(const ObjectName& name, uint32_t digest) {
  ASSIGN_OR_RETURN(const auto bytes, inner_->ReadWhole(name, digest));
  if (name.foreign) return bytes;
  const std::string_view whole(bytes->data(), bytes->size());
  ASSIGN_OR_RETURN(const Layout layout, LayoutOfWhole(name, whole));
  auto out = Buffer::Make(layout->length());
  RETURN_IF_ERROR(DecodeRange(name, *layout, whole, 0, 0, out->data(), layout->length()));
  return out;
}

Result<ObjectStat> CodecStore::Stat(const ObjectName& name) {
  ASSIGN_OR_RETURN(const ObjectStat inner, inner_->Stat(name));
  if (inner.size < kCodedHeaderBytes) {
    return Fail(WithObjectName(name, {Code::kCorrupt, "it has no compression or encryption header"}));
  }
  std::string bytes(kCodedHeaderBytes, '\0');
  RETURN_IF_ERROR(inner_->Read(name, inner.digest, 0, bytes.data(), bytes.size()));
  auto header = ParseCodedHeader(bytes);
  if (!header) return Fail(WithObjectName(name, header.error()));
  return ObjectStat{.size = header->length, .digest = inner.digest};
}

}  // namespace

std::unique_ptr<ObjectStore> MakeCodecStore(std::unique_ptr<ObjectStore> inner, CodecOptions options) {
  return std::make_unique<CodecStore>(std::move(inner), std::move(options));
}

}  // namespace curvefs::store
