// The messages between the clients and the members of a cache group, and the placement of objects. Requests
// are defined in meta/proto/cache.proto. All functions are pure.
#pragma once

#include <span>
#include <string>
#include <string_view>

#include "common/net/frame.h"
#include "meta/proto/cache.pb.h"
#include "store/object_store.h"

namespace curvefs::group {

using proto::CacheRequest;
inline constexpr net::FrameType kCacheRequest = net::kFirstUserType;
inline constexpr size_t kMaxRequestBytes = 16 << 10;

// A member holds a request for at most this long while it downloads the object.
inline constexpr Duration kMaxHold = std::chrono::milliseconds(200);

CacheRequest MakeRequest(CacheRequest::Kind kind, const store::ObjectName& name, uint32_t digest = 0);
// Returns the object of a request, or kInvalid if its name or its range is malformed.
Result<store::ObjectName> ObjectOf(const CacheRequest& request);

// A reply has a fixed header, so that its data can be read into place. See docs/reference/formats.md.
struct Reply {
  enum class Kind : uint8_t {
    kYes,
    kNo,           // For a read: the client should read from the store.
    kDownloading,  // The client should repeat the request. `value` is the age of the download in ms.
    kRedirect,     // `value` is the id of the member that wrote the object.
    kUnits,        // `value` is the size of the object. The body has its trailer and whole checksum units.
    kRange,        // The body is exactly the range, because the rest of its units may be another tenant's.
  };
  static constexpr size_t kHeaderBytes = 13;

  std::string EncodeHeader() const;
  static Result<Reply> Parse(BufferSlice payload);  // Returns kCorrupt if the header is malformed.
  std::string_view body() const { return payload.view().substr(kHeaderBytes); }
  bool has_data() const { return kind >= Kind::kUnits; }

  Kind kind = Kind::kYes;
  uint32_t held_ms = 0;  // How long the request waited for a download, rounded up.
  uint64_t value = 0;
  BufferSlice payload;
};

// Whether the reply to a READ is of the kind kRange.
inline bool WantsExactRange(const CacheRequest& request) {
  return request.packed() && request.size() > 0 && !request.subdir().empty();
}
// Returns the requested bytes, which point into `reply`, or kCorrupt if they do not match the digest.
Result<std::string_view> VerifyData(const CacheRequest& request, const Reply& reply);

struct Candidate {
  uint64_t id = 0, weight = 0;
};
// Returns the ids of the `count` best members for an object, in order. This is weighted rendezvous hashing
// (Schindelhauer and Schomaker, "Weighted distributed hash tables", 2005). All versions must agree on it.
std::vector<uint64_t> RankMembers(std::span<const Candidate> members, const store::ObjectName& name,
                                  size_t count);

}  // namespace curvefs::group
