// The format of the file that preserves a cache disk's LRU order across restarts. See
// docs/reference/formats.md. Does no I/O.
//
// The file is only a hint. Listed objects that do not exist are ignored, and objects that are not listed
// count as the most recently used.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"
#include "store/object_store.h"

namespace curvefs::store {

struct CachedObject {
  ObjectName name;
  uint64_t bytes = 0;  // The size of its file.

  friend bool operator==(const CachedObject&, const CachedObject&) = default;
};

inline constexpr size_t kMaxCachedObjects = 2'000'000;  // Per cache disk.

// `objects` has at most kMaxCachedObjects entries, least recently used first.
std::string EncodeCacheOrder(std::span<const CachedObject> objects);
// Returns kCorrupt or kUnsupportedVersion if the bytes cannot be decoded.
Result<std::vector<CachedObject>> DecodeCacheOrder(std::string_view bytes);

}  // namespace curvefs::store
