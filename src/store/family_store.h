// The view that one member of a family of forks has of their common store. See common/base/fork_objects.h.
#pragma once

#include <memory>

#include "store/object_store.h"

namespace curvefs::store {

// The result reads the file data of all members, but lists and deletes only the objects of one. Its backup
// objects have the same names as in any other file system. `number` and `tag` are as in proto::ForkInfo, and
// are 0 for a file system that is not a fork.
std::unique_ptr<ObjectStore> MakeFamilyMemberStore(std::unique_ptr<ObjectStore> inner, uint32_t number = 0,
                                                   uint32_t tag = 0);

}  // namespace curvefs::store
