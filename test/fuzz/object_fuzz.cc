// Fuzzes what a data store, a disk cache or a cache group holds.
#include <cstring>

#include "client/features/cache_group/protocol.h"
#include "common/base/bytes.h"
#include "common/base/crc32c.h"
#include "common/base/hash.h"
#include "common/base/status.h"
#include "store/cache/cache_order.h"
#include "store/codec/coded_format.h"
#include "store/codec/data_key.h"
#include "store/object_format.h"
#include "store/object_store.h"
#include "test/fuzz/fuzzer.h"

namespace curvefs::store {
namespace {

// Fuzzes the object trailer. A trailer that parses and matches its data must equal the one that MakeTrailer
// produces for that data.
void FuzzObjectFooter(std::string_view bytes) {
  // Treat the input as an object file.
  auto table = ParseTrailer(bytes.size(), bytes);
  if (table) {
    CURVEFS_CHECK(table->data_bytes + TrailerBytes(table->data_bytes) == bytes.size());
    CURVEFS_CHECK(table->units.size() == UnitsOf(table->data_bytes));
    if (table->FindDamage(0, bytes.data(), table->data_bytes) == ~uint64_t{0}) {
      // The data is intact.
      auto trailer = MakeTrailer({BufferSlice::CopyOf(bytes.substr(0, table->data_bytes))});
      CURVEFS_CHECK(trailer.bytes == bytes.substr(table->data_bytes));
      CURVEFS_CHECK(trailer.digest == table->digest);
    }
  }
  // Treat the input as a trailer without its checksum.
  std::string sealed(bytes);
  PutLe(&sealed, Crc32c(bytes));
  const uint64_t stated = bytes.size() < 8 ? 0 : GetLe<uint64_t>(bytes.data() + bytes.size() - 8);
  if (const auto parsed = ParseTrailer(stated + sealed.size(), sealed))
    CURVEFS_CHECK(parsed->data_bytes == stated && parsed->units.size() == UnitsOf(stated));
  // Treat the input as the end of a longer file.
  (void)ParseTrailer(bytes.size() + 4096, bytes);

  // Treat the input as data, whose trailer must survive a round trip.
  auto trailer = MakeTrailer({BufferSlice::CopyOf(bytes)});
  auto again = ParseTrailer(bytes.size() + trailer.bytes.size(), trailer.bytes);
  CURVEFS_CHECK(again && again->digest == trailer.digest && again->data_bytes == bytes.size());
  CURVEFS_CHECK(again->FindDamage(0, bytes.data(), bytes.size()) == ~uint64_t{0});
}
const fuzz::Target kFuzzObjectFooter("object", 0, FuzzObjectFooter);

// Fuzzes ObjectName::Parse. A name that parses must format to the same text.
void FuzzObjectName(std::string_view text) {
  auto name = store::ObjectName::Parse(text);
  if (!name) return;
  CURVEFS_CHECK(name->ToString() == text);
  CURVEFS_CHECK(static_cast<bool>(name->object_id));
}
const fuzz::Target kFuzzObjectName("object", 1, FuzzObjectName);

// Fuzzes the format of compressed and encrypted objects. If the first byte is even, the rest is parsed as an
// object, which must not cause an out-of-bounds access. If it is odd, the rest is encoded as data and must
// decode to the same bytes.
void FuzzCodedObject(std::string_view all) {
  if (all.empty()) return;
  const std::string_view input(all.substr(1));
  const ObjectName name{ObjectId(5), 0, 0, FsId(1), InodeId(7)};
  std::array<unsigned char, DataKey::kBytes> key_bytes{};
  const DataKey key(key_bytes);
  const bool as_data = fuzz::ByteAt(all, 0) % 2 == 1;
  const auto compression = static_cast<Compression>(fuzz::ByteAt(all, 0) / 2 % 3);
  const std::string made = as_data ? EncodeObject(name, {BufferSlice::CopyOf(input)}, compression,
                                                  fuzz::ByteAt(all, 0) & 8 ? &key : nullptr)
                                   : "";
  const std::string_view bytes = as_data ? std::string_view(made) : input;
  auto header = ParseCodedHeader(bytes);
  CURVEFS_CHECK(header || !as_data);
  if (!header || bytes.size() < kCodedHeaderBytes + header->IndexBytes()) return;
  auto layout = CodedLayout::Make(name, *header, bytes.substr(kCodedHeaderBytes, header->IndexBytes()), &key);
  CURVEFS_CHECK(layout || !as_data);
  if (!layout || (*layout)->total() > bytes.size()) return;
  std::string whole;
  for (uint32_t frame = 0; frame < (*layout)->frames(); ++frame) {
    std::vector<char> out((*layout)->FrameLength(frame));
    const uint64_t begin = (*layout)->begin(frame);
    Status s = (*layout)->Decode(frame, bytes.substr(begin, (*layout)->end(frame) - begin), out.data());
    CURVEFS_CHECK(s.ok() || !as_data);
    whole.append(out.data(), out.size());
  }
  CURVEFS_CHECK(!as_data || whole == input);
}
const fuzz::Target kFuzzCodedObject("object", 2, FuzzCodedObject);

// Fuzzes the parser of wrapped data keys. A key must be rejected or name a known wrapping method. Where
// unwrapping is cheap, it is attempted and must fail.
void FuzzWrappedKey(std::string_view text) {
  auto with = store::WrappedWith(text);
  CURVEFS_CHECK(!with || *with == "passphrase" || *with == "rsa key");
  const bool cheap = text.starts_with("rsa-oaep-sha256:") || text.starts_with("scrypt:4:");
  if (with && cheap) CURVEFS_CHECK(!store::Unwrap(text, "uuid", "a passphrase"));
}
const fuzz::Target kFuzzWrappedKey("object", 3, FuzzWrappedKey);

// Fuzzes DecodeCacheOrder. The input must be rejected or re-encode to the same bytes. If the first byte is 1,
// the checksum is corrected first, so that the fuzzer gets past it.
void FuzzCacheOrder(std::string_view input) {
  if (input.empty()) return;
  std::string bytes(input.substr(1));
  if (fuzz::ByteAt(input, 0) == 1 && bytes.size() >= 8) {
    const uint64_t checksum = Xxh3(std::string_view(bytes).substr(0, bytes.size() - 8));
    std::memcpy(bytes.data() + bytes.size() - 8, &checksum, sizeof checksum);
  }
  auto objects = store::DecodeCacheOrder(bytes);
  if (objects) {
    CURVEFS_CHECK(store::EncodeCacheOrder(*objects) == bytes);
  } else {
    CURVEFS_CHECK(objects.error().code() == Code::kCorrupt ||
                  objects.error().code() == Code::kUnsupportedVersion);
  }
}
const fuzz::Target kFuzzCacheOrder("object", 4, FuzzCacheOrder);

// The input is a request to a cache group and a reply. Accepted data must lie within the reply, and have the
// requested size.
void FuzzCacheGroupRead(std::string_view input) {
  group::CacheRequest request;
  if (!request.ParseFromString(fuzz::TakePiece(&input)) || !group::ObjectOf(request)) return;
  const auto reply = group::Reply::Parse(BufferSlice::CopyOf(input));
  if (!reply) return;
  const uint64_t trailer = TrailerBytes(reply->value);
  if (const auto table = ParseTrailer(reply->value + trailer, reply->body().substr(0, trailer)))
    request.set_digest(table->digest);
  const auto data = group::VerifyData(request, *reply);
  if (!data) return;
  fuzz::NoteAccepted();
  CURVEFS_CHECK(reply->body().contains(*data));
  CURVEFS_CHECK(data->size() == (request.size() > 0 ? request.size() : reply->value));
}
const fuzz::Target kFuzzCacheGroupRead("object", 5, FuzzCacheGroupRead);

}  // namespace
}  // namespace curvefs::store
