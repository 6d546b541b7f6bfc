// Names and contents of objects for the tests of the stores.
#pragma once

#include "store/object_store.h"

namespace curvefs::store {

inline ObjectName Name(uint64_t object_id, uint32_t block = 0) {
  return {ObjectId(object_id), block, 0, FsId(1), InodeId(77)};
}

inline BufferList One(std::string_view bytes) {
  return {BufferSlice::CopyOf(bytes)};
}

}  // namespace curvefs::store
