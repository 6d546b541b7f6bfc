#include "meta/model/object_grants.h"

#include <string>
#include <vector>

#include "common/base/format.h"
#include "common/base/protowire.h"
#include "meta/model/keys.h"

namespace curvefs::meta {
namespace {

// Expired grants deleted per new grant. Any number above one lets the cleanup catch up.
constexpr size_t kMaxExpiredPerGrant = 16;

// ObjectGrant in records.proto. The key holds `last`, so the first key at or after an id leads to the only
// grant that can contain it.
struct Grant {
  uint64_t first = 0, last = 0;
  uint64_t principal = 0;
  Timestamp issued{};
};

constexpr auto kGrantFields = [](auto& io, auto& grant) {
  io.Varint(1, grant.first);
  io.Fixed64(2, grant.principal);
  io.Fixed64(3, grant.issued.ns);
};

void PutGrant(Txn& txn, const Grant& grant) {
  txn.Set(GrantKey(txn.fs().fs, ObjectId(grant.last)), EncodeFields(kGrantFields, grant));
}

Result<Grant> DecodeGrant(std::string_view key, std::string_view value) {
  Grant grant;
  ParsedKey parsed;
  if (!DecodeFields(value, kGrantFields, grant) || !ParseKey(key, &parsed))
    return Fail(Code::kCorrupt, "malformed object grant record");
  grant.last = parsed.object_id.value;
  return grant;
}

// Returns up to `limit` grants with last >= from, in ascending order.
Result<std::vector<Grant>> ListGrants(const Txn& txn, ObjectId from, size_t limit) {
  std::vector<Grant> grants;
  Status failure;
  const FsId fs = txn.fs().fs;
  RETURN_IF_ERROR(txn.view().Scan(GrantKey(fs, from), kv::PrefixEnd(GrantPrefix(fs)),
                                  [&](std::string_view key, std::string_view value) {
                                    auto grant = DecodeGrant(key, value);
                                    if (!grant) {
                                      failure = grant.error();
                                      return false;
                                    }
                                    grants.push_back(*grant);
                                    return grants.size() < limit;
                                  }));
  RETURN_IF_ERROR(failure);
  return grants;
}

Status ConsumeId(Txn& txn, uint64_t principal, ObjectId id) {
  ASSIGN_OR_RETURN(const std::vector<Grant> found, ListGrants(txn, id, 1));
  if (found.empty() || found.front().first > id.value || found.front().principal != principal) {
    return {Code::kAccessDenied,
            fmt::format("object id {} was not issued to this token, has expired or is already committed; "
                        "store the data under a new id from AllocateObjectIds",
                        id)};
  }
  Grant below = found.front(), above = found.front();
  below.last = id.value - 1;
  above.first = id.value + 1;
  if (below.first <= below.last) PutGrant(txn, below);
  if (above.first <= above.last) {
    PutGrant(txn, above);
  } else {
    txn.Del(GrantKey(txn.fs().fs, id));
  }
  return {};
}

}  // namespace

Status GrantObjectIds(Txn& txn, uint64_t principal, ObjectId first, uint32_t count, Timestamp now) {
  // Ids increase over time, so the oldest grants come first.
  ASSIGN_OR_RETURN(const std::vector<Grant> oldest, ListGrants(txn, ObjectId(0), kMaxExpiredPerGrant));
  for (const Grant& grant : oldest) {
    if (now.ns - grant.issued.ns >= kGrantLifetime.count())
      txn.Del(GrantKey(txn.fs().fs, ObjectId(grant.last)));
  }
  PutGrant(txn,
           {.first = first.value, .last = first.value + count - 1, .principal = principal, .issued = now});
  return {};
}

Status ConsumeObjectGrants(Txn& txn, uint64_t principal) {
  for (const ObjectRef& object : txn.new_objects())
    RETURN_IF_ERROR(ConsumeId(txn, principal, object.object_id));
  return {};
}

}  // namespace curvefs::meta
