// Lets other processes fill a disk cache through its owner. They read its files directly
// (store/cache/borrowed_cache.h), and send their misses to a Unix socket in the cache directory. The
// permissions of that directory control the access.
#pragma once

#include <memory>
#include <string>

#include "store/object_store.h"

namespace curvefs::group {

// For the owner. Returns `store` with a server that reads from it. A failure to create the socket is only
// logged. `dir` is the file system's subdirectory of the first cache directory.
std::unique_ptr<store::ObjectStore> LendCache(std::unique_ptr<store::ObjectStore> store,
                                              const std::string& dir);

// For a borrower. Returns a store that reads through the owner, and from `inner` if that fails.
std::unique_ptr<store::ObjectStore> ReadThroughOwner(std::unique_ptr<store::ObjectStore> inner,
                                                     const std::string& dir);

}  // namespace curvefs::group
