// Presents the blocks of foreign objects as objects of the data store, so that the caches hold them like any
// others. See docs/design/data.md.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "store/object_store.h"

namespace curvefs::store {

// The names of foreign blocks have the ids from this value up to those of backups.
inline constexpr uint64_t kFirstForeignObjectId = kFirstBackupObjectId - (1 << 20);

// Returns the name of the block of kBlockSize bytes that contains `offset`, which must be below
// `object_size`. The name is a hash of the encoded ForeignObject, so each version has its own.
ObjectName ForeignBlockName(const std::string& object, uint64_t object_size, uint64_t offset);

// Reads `out.size()` bytes at an offset within the block. Must be thread-safe.
using ForeignReader = std::function<Status(const ForeignBlock&, uint64_t offset, std::span<char> out)>;

// Returns a store that reads foreign blocks with `read`, and passes everything else to `inner`.
std::unique_ptr<ObjectStore> MakeForeignStore(std::unique_ptr<ObjectStore> inner, ForeignReader read);

}  // namespace curvefs::store
