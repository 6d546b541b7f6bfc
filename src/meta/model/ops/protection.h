// The immutable and append-only flags of an inode, with the meaning that ioctl_iflags(2) gives them.
//
// An immutable inode cannot change at all, except for these flags and its access time. An append-only file
// can only grow, and an append-only directory can only gain entries. Neither kind can be linked, unlinked or
// renamed, and neither can get another owner, mode or extended attribute. See docs/design/client.md.
#pragma once

#include "common/base/status.h"
#include "meta/model/records.h"

namespace curvefs::meta {

// Returns kNotPermitted if the inode is immutable. Guards changes that only add data or entries.
inline Status CheckNotImmutable(const Inode& inode) {
  return (inode.flags & (kImmutable | kSuperseded)) == 0 ? Code::kOk : Code::kNotPermitted;
}

// Returns kNotPermitted if the inode is immutable or append-only. Guards all other changes.
inline Status CheckUnprotected(const Inode& inode) {
  return (inode.flags & (kProtectionFlags | kSuperseded)) == 0 ? Code::kOk : Code::kNotPermitted;
}

// Returns kNotPermitted unless the name of `child` may be removed from `parent`.
inline Status CheckRemovable(const Inode& parent, const Inode& child) {
  RETURN_IF_ERROR(CheckUnprotected(parent));
  return CheckUnprotected(child);
}

}  // namespace curvefs::meta
