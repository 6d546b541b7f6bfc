// Validates single records. The metaserver, fsck and restore share these rules.
#pragma once

#include <string_view>

#include "meta/model/keys.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

// Returns whether the record can be decoded and rewritten safely. Consistency with other records is left to
// fsck. Returns false for the kinds that clients never write.
bool IsWellFormed(const ParsedKey& key, std::string_view value);
bool IsWellFormed(const Inode& inode);

// Returns kInvalid if `record` contains file data and the file system is encrypted. Such a record would let a
// client without the key choose the contents of a file.
Status CheckNoPlaintext(const FsContext& fs, const ChunkRecord& record);

}  // namespace curvefs::meta
