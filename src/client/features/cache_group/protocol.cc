#include "client/features/cache_group/protocol.h"

#include <algorithm>
#include <cmath>

#include "common/base/bytes.h"
#include "common/base/foreign_object.h"
#include "common/base/hash.h"
#include "store/foreign_store.h"

namespace curvefs::group {

CacheRequest MakeRequest(CacheRequest::Kind kind, const store::ObjectName& name, uint32_t digest) {
  CacheRequest request;
  request.set_kind(kind);
  request.set_digest(digest);
  if (name.foreign) {
    request.set_foreign(name.foreign->object);
    request.set_foreign_size(name.foreign->object_size);
    request.set_foreign_offset(name.foreign->offset);
  } else {
    request.set_object(name.ToString());
  }
  request.set_file(name.hint.file.value);
  request.set_file_offset(name.hint.file_offset);
  request.set_object_bytes(name.hint.object_bytes);
  request.set_packed(name.hint.packed);
  return request;
}

Result<store::ObjectName> ObjectOf(const CacheRequest& request) {
  const Status malformed(Code::kInvalid, "the request names no valid range of an object");
  const uint64_t end = uint64_t{request.offset()} + request.size();
  if (end > kMaxObjectData || request.object_bytes() > kMaxObjectData || (request.size() == 0 && end > 0))
    return Fail(malformed);
  store::ObjectName name;
  if (request.foreign().empty()) {
    ASSIGN_OR_RETURN(name, store::ObjectName::Parse(request.object()));
    // This excludes backups, and objects that would be cached in the place of a foreign block or a part.
    if (name.object_id.value >= store::kFirstForeignObjectId || store::PartSize(name) > 0)
      return Fail(malformed);
  } else {
    if (!ForeignObject::Decode(request.foreign()) || request.foreign_offset() >= request.foreign_size() ||
        request.packed())
      return Fail(malformed);
    name = store::ForeignBlockName(request.foreign(), request.foreign_size(), request.foreign_offset());
    if (end > name.foreign->size) return Fail(malformed);
  }
  name.hint = {InodeId(request.file()), request.file_offset(), request.object_bytes(), request.packed()};
  return name;
}

std::string Reply::EncodeHeader() const {
  std::string header;
  PutLe(&header, kind);
  PutLe(&header, held_ms);
  PutLe(&header, value);
  return header;
}

Result<Reply> Reply::Parse(BufferSlice payload) {
  ByteReader in(payload.view());
  Reply reply{in.Le<Kind>(), in.Le<uint32_t>(), in.Le<uint64_t>()};
  if (!in.ok() || reply.kind > Kind::kRange) return Fail(Code::kCorrupt, "it has sent a malformed reply");
  reply.payload = std::move(payload);
  return reply;
}

Result<std::string_view> VerifyData(const CacheRequest& request, const Reply& reply) {
  const auto wrong = [] { return Fail(Code::kCorrupt, "it has sent data that does not match the digest"); };
  std::string_view body = reply.body();
  if (reply.kind == Reply::Kind::kRange && WantsExactRange(request) && body.size() == request.size())
    return body;
  const uint64_t size = reply.value, trailer = store::TrailerBytes(size);
  if (reply.kind != Reply::Kind::kUnits || size > kMaxObjectData || body.size() < trailer) return wrong();
  const auto table = store::ParseTrailer(size + trailer, body.substr(0, trailer));
  // A foreign block has no digest, so only its size and the member's own checksums can be verified.
  if (!table || (request.foreign().empty()
                     ? table->digest != request.digest()
                     : size != std::min(kBlockSize, request.foreign_size() - request.foreign_offset())))
    return wrong();
  body.remove_prefix(trailer);
  const uint64_t n = request.size() == 0 ? size : request.size(), end = request.offset() + n;
  const uint64_t first = request.offset() / kChecksumUnit;
  if (end > size ||
      first * kChecksumUnit + body.size() != std::min(size, store::UnitsOf(end) * kChecksumUnit) ||
      table->FindDamage(first, body.data(), body.size()) != ~uint64_t{0})
    return wrong();
  return body.substr(request.offset() % kChecksumUnit, n);
}

std::vector<uint64_t> RankMembers(std::span<const Candidate> members, const store::ObjectName& name,
                                  size_t count) {
  const std::string key = name.ToString();
  std::vector<std::pair<double, uint64_t>> distances;
  for (const auto& [id, weight] : members) {
    const double uniform = static_cast<double>((Xxh3(key, id) >> 11) + 1) * 0x1p-53;  // In (0, 1].
    distances.emplace_back(-std::log(uniform) / static_cast<double>(weight), id);
  }
  std::vector<uint64_t> ids(std::min(count, members.size()));
  std::ranges::partial_sort(distances, distances.begin() + std::ssize(ids));
  for (size_t i = 0; i < ids.size(); ++i) ids[i] = distances[i].second;
  return ids;
}

}  // namespace curvefs::group
