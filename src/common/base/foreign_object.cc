#include "common/base/foreign_object.h"

#include <absl/strings/escaping.h>

#include <algorithm>

#include "common/base/format.h"
#include "common/base/protowire.h"

namespace curvefs {
namespace {

constexpr size_t kMaxEncodedForeignObject = 5'000;  // Azure allows keys of 1,024 characters.
constexpr size_t kMd5Digits = 32;

constexpr auto kForeignObjectFields = [](auto& io, auto& object, auto& digest, auto& suffix) {
  io.Fixed64(1, object.source);
  io.Bytes(2, object.key);
  io.Bytes(3, digest);
  io.Bytes(4, suffix);
};

}  // namespace

std::string ForeignObject::Encode() const {
  const size_t digits = std::min(version.find_first_not_of("0123456789abcdef"), version.size());
  const size_t packed = digits >= kMd5Digits ? kMd5Digits : 0;
  return EncodeFields(kForeignObjectFields, *this, absl::HexStringToBytes(version.substr(0, packed)),
                      version.substr(packed));
}

std::optional<ForeignObject> ForeignObject::Decode(std::string_view encoded) {
  ForeignObject object;
  std::string_view digest, suffix;
  if (encoded.size() > kMaxEncodedForeignObject ||
      !DecodeFields(encoded, kForeignObjectFields, object, digest, suffix))
    return std::nullopt;
  object.version = HexEncode(digest).append(suffix);
  // The version becomes part of an HTTP header.
  if (object.source == 0 || object.version.empty() ||
      !std::ranges::all_of(suffix, [](char c) { return c >= ' ' && c <= '~' && c != '"'; }))
    return std::nullopt;
  return object;
}

}  // namespace curvefs
