// Records that a client has made by itself (transactions between partitions, write leases), and that a
// metaserver is to store as they are.
#pragma once

#include <string_view>

#include "meta/keys.h"

namespace curvefs::meta {

// Whether whoever reads that record can decode it, and write it again. Says nothing of whether it agrees with
// others: that is for fsck. False for kinds that no client writes.
bool IsWellFormed(const ParsedKey& key, std::string_view value);

}  // namespace curvefs::meta
