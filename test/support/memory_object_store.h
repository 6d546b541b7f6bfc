// An ObjectStore in memory.
#pragma once

#include <memory>

#include "store/object_store.h"

namespace curvefs::store {

std::unique_ptr<ObjectStore> MakeMemoryObjectStore();

}  // namespace curvefs::store
