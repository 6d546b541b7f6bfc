// Evaluates POSIX permissions as Linux does: mode bits, access ACLs (acl(5)), the sticky bit, and the rules
// of chmod(2), chown(2), utimensat(2) and xattr(7).
//
// The kernel does this for an ordinary mount. These functions serve callers that the kernel does not check,
// which are squashed users and the library. The checks are pure: the caller supplies the inode and its access
// ACL, which is empty if the inode has none. The immutable and append-only flags are checked by the metadata
// operations.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "client/vfs/vfs.h"
#include "common/base/status.h"
#include "meta/model/acl.h"
#include "meta/model/records.h"
#include "meta/model/squash.h"

namespace curvefs::vfs {

// The user whose permissions are checked. Uid 0 has all capabilities, and other users have none.
struct Identity {
  uint32_t uid = 0;
  uint32_t gid = 0;
  std::vector<uint32_t> groups;  // The supplementary groups.

  bool is_root() const { return uid == 0; }
  bool IsMemberOf(uint32_t group) const;
  bool ActsAsOwnerOf(const meta::Inode& inode) const { return is_root() || uid == inode.uid; }
};

// The values of R_OK, W_OK and X_OK. For a directory, kMayExecute is the permission to search it.
enum Permission : uint32_t { kMayExecute = 1, kMayWrite = 2, kMayRead = 4 };

// Fetches the access ACL of an inode, which is empty if it has none.
Result<meta::Acl> ReadAccessAcl(Vfs& vfs, const meta::Inode& inode);

// Returns kAccessDenied unless `user` has all of `wanted`, a mask of Permission.
Status CheckAccess(const Identity& user, const meta::Inode& inode, const meta::Acl& acl, uint32_t wanted);

// Returns kAccessDenied unless `user` has `wanted` on the inode, and may search each directory from the root
// to it. For an inode in a view, that includes the directories that were above the view's directory in the
// snapshot. This follows the primary parents, and blocks while it reads them.
Status CheckPathAccess(client::MetaClient& meta, const Identity& user, InodeId inode, uint32_t wanted);

// Checks open(2) with `flags`. Returns kAccessDenied, or kNotPermitted for O_NOATIME.
Status CheckOpen(const Identity& user, const meta::Inode& inode, const meta::Acl& acl, int flags);

// Returns kNotPermitted if the sticky bit of `dir` keeps `user` from removing or replacing the name of
// `child`.
Status CheckSticky(const Identity& user, const meta::Inode& dir, const meta::Inode& child);

// Returns kNotPermitted unless `user` may create a hard link to `inode`, as with fs.protected_hardlinks = 1.
Status CheckHardLink(const Identity& user, const meta::Inode& inode, const meta::Acl& acl);

// Returns the change to apply, which may clear set-id bits that `change` would retain. Fails with
// kNotPermitted or kAccessDenied.
Result<SetAttr> CheckSetAttr(const Identity& user, const meta::Inode& inode, const meta::Acl& acl,
                             SetAttr change);

// Applies meta::CheckSquashedSetAttr to `change`.
Status CheckSquashedSetAttr(const meta::Squash& squash, const meta::Inode& inode, const SetAttr& change);

// Checks access to an extended attribute. `wanted` is kMayRead, or kMayWrite to set or remove it. Returns
// kNotPermitted, kAccessDenied, or kNoAttribute for an attribute that is hidden from `user`.
Status CheckXattrAccess(const Identity& user, const meta::Inode& inode, const meta::Acl& acl,
                        std::string_view name, Permission wanted);

// Returns `mode` without the set-group-id bit if a new file in `dir` would get a group that `user` is not in.
uint32_t ModeOfNewFile(const Identity& user, const meta::Inode& dir, uint32_t mode);

}  // namespace curvefs::vfs
