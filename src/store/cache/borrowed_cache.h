// Reads from a disk cache that another process owns, such as a mount or the parent of a data loader's worker.
//
// This needs no coordination with the owner. Objects are immutable and every read is verified against its
// digest, so a file that is incomplete or has been evicted is just a miss.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "store/object_store.h"

namespace curvefs::store {

// Returns a thread-safe store that tries the cache directories before it reads from `inner`, and never
// modifies them. `dirs` and `uuid` are as in DiskCacheOptions. `disk` must outlive the result. Returns
// kNotPermitted if another user owns or can write a directory.
Result<std::unique_ptr<ObjectStore>> BorrowDiskCache(Disk& disk, std::unique_ptr<ObjectStore> inner,
                                                     const std::vector<std::string>& dirs,
                                                     const std::string& uuid);

}  // namespace curvefs::store
