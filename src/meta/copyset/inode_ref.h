// Identifies an inode in a copyset, which may hold partitions of several file systems.
#pragma once

#include <compare>
#include <utility>

#include "common/base/ids.h"

namespace curvefs::metaserver {

struct InodeRef {
  FsId fs;
  InodeId inode;
  friend auto operator<=>(const InodeRef&, const InodeRef&) = default;
  template <typename H>
  friend H AbslHashValue(H hash, const InodeRef& ref) {
    return H::combine(std::move(hash), ref.fs.value, ref.inode.value);
  }
};

}  // namespace curvefs::metaserver
