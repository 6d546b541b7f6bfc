// Identifies an inode in a copyset, which may hold partitions of several file systems.
#pragma once

#include <compare>

#include "base/ids.h"

namespace curvefs::metaserver {

struct InodeRef {
  FsId fs;
  InodeId inode;
  friend auto operator<=>(const InodeRef&, const InodeRef&) = default;
};

}  // namespace curvefs::metaserver
