// A foreign object is an object in a bucket that CurveFS reads but does not own. See docs/design/data.md.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace curvefs {

struct ForeignObject {
  uint64_t source = 0;  // The id of the record that names the bucket and the prefix. Not 0.
  std::string key;      // Relative to the prefix.
  std::string version;  // An ETag without its quotes, or a generation. Printable ASCII, and not empty.

  // The format is ForeignRecord in src/meta/proto/records.proto.
  std::string Encode() const;
  // Returns nullopt if `encoded` is malformed or a field is out of range.
  static std::optional<ForeignObject> Decode(std::string_view encoded);
};

}  // namespace curvefs
