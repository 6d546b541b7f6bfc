// Object grants: the object ids that a subtree token may commit. See docs/design/cluster.md.
//
// A grant is a range of ids that was issued to a principal, that is, to the holders of one token. Committing
// an object removes its id from the grant, so an id is committed at most once. A principal therefore cannot
// name an object of another principal, and cannot reset the reference count of an object that it once wrote.
//
// Grants are replicated records. They survive leader failover and the end of a session. The functions are
// pure: they read and write through the transaction only.
#pragma once

#include <chrono>
#include <cstdint>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

// Unused ids may be withdrawn this long after they were issued. Clients stop using them much earlier.
inline constexpr Duration kGrantLifetime = std::chrono::hours(24);

// Grants the newly allocated ids [first, first + count) to `principal`, and deletes a few expired grants.
// `now` is the leader's time.
// Requires count > 0.
Status GrantObjectIds(Txn& txn, uint64_t principal, ObjectId first, uint32_t count, Timestamp now);

// Removes the ids of txn.new_objects() from the grants of `principal`. Returns kAccessDenied if one of them
// is not in such a grant; the caller must then discard the transaction.
Status ConsumeObjectGrants(Txn& txn, uint64_t principal);

}  // namespace curvefs::meta
