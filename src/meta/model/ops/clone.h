// Copies many small inodes in one mutation, for `curvefs clone`.
#pragma once

#include <span>
#include <string_view>
#include <vector>

#include "meta/model/txn.h"

namespace curvefs::meta {

struct EntryToClone {
  std::string_view name;
  InodeId source;
};

// Creates a copy of each source in `parent`, with the same attributes, extended attributes and objects. The
// copy of a directory is empty. The times of `parent` do not change. `source` may be `txn` itself.
//
// Returns the ids of the copies for a non-empty prefix of `entries`. An id is 0 if the caller must copy that
// entry itself, because it is missing, is in another partition, has several names, or has many extents or a
// foreign one. Returns kExists if a name is in use.
Result<std::vector<InodeId>> CloneEntries(Txn& txn, const Reader& source, InodeId parent,
                                          std::span<const EntryToClone> entries);

}  // namespace curvefs::meta
