// Clears set-id bits and file capabilities when a file's data or owner changes.
#pragma once

#include "meta/model/txn.h"

namespace curvefs::meta {

// Does what Linux does on chown, and on a write or truncate without CAP_FSETID. Clears the set-user-id bit
// and removes security.capability. Clears the set-group-id bit if the file is group-executable or the caller
// is not a `group_member`. Has no effect on directories. The caller stores the inode.
void DropPrivileges(Txn& txn, Inode* inode, bool group_member);

}  // namespace curvefs::meta
