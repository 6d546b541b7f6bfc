// Fuzzes the decoders of all metadata records. The input must be rejected or survive a round trip. The first
// byte is the length of the key, and the value follows the key.
#include <cstdint>
#include <string_view>

#include "meta/model/acl.h"
#include "meta/model/delegation.h"
#include "meta/model/session.h"
#include "meta/model/transaction.h"
#include "meta/model/well_formed.h"

namespace {

void RoundTrip(std::string_view value, auto decode, auto encode) {
  const auto record = decode(value);
  if (!record) return;
  const std::string written = encode(*record);
  const auto again = decode(written);
  CURVEFS_CHECK(again && encode(*again) == written);
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace curvefs::meta;
  if (size == 0 || data[0] >= size) return 0;
  const std::string_view all(reinterpret_cast<const char*>(data) + 1, size - 1), value = all.substr(data[0]);
  ParsedKey key;
  if (ParseKey(all.substr(0, data[0]), &key)) (void)IsWellFormed(key, value);
  RoundTrip(value, [&](auto v) { return DecodeInode(key.inode, v); }, EncodeInode);
  RoundTrip(value, [&](auto v) { return DecodeFreeObject(key.object_id, v); }, EncodeFreeObject);
  RoundTrip(value, [&](auto v) { return DecodeShared(key.object_id, v); }, EncodeShared);
  RoundTrip(value, DecodeDentry, EncodeDentry);
  RoundTrip(value, DecodePartition, EncodePartition);
  RoundTrip(value, DecodeSuperBlock, EncodeSuperBlock);
  RoundTrip(value, DecodeQuota, EncodeQuota);
  RoundTrip(value, DecodeRefs, EncodeRefs);
  RoundTrip(value, DecodeSession, EncodeSession);
  RoundTrip(value, DecodeReplyCacheEntry, EncodeReplyCacheEntry);
  RoundTrip(value, DecodeDelegation, EncodeDelegation);
  RoundTrip(value, DecodeAccount, EncodeAccount);
  RoundTrip(value, DecodeLock, EncodeLock);
  RoundTrip(value, DecodeIntent, EncodeIntent);
  RoundTrip(value, DecodeDecision, EncodeDecision);
  RoundTrip(value, ParseAcl, FormatAcl);
  return 0;
}
