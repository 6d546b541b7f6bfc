// Records that a client has made by itself (transactions between partitions, write leases), and that a
// metaserver is to store as they are.
#pragma once

#include <string_view>

#include "meta/keys.h"
#include "meta/txn.h"

namespace curvefs::meta {

// Whether whoever reads that record can decode it, and write it again. Says nothing of whether it agrees with
// others: that is for fsck. False for kinds that no client writes.
bool IsWellFormed(const ParsedKey& key, std::string_view value);

// Returns kInvalid if `record` contains file data and the file system is encrypted. Such a record would let a
// client without the key choose the contents of a file.
Status CheckNoPlaintext(const FsContext& fs, const ChunkRecord& record);

}  // namespace curvefs::meta
