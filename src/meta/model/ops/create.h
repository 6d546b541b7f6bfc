// Operations that create inodes: files, directories, symbolic links, device nodes, FIFOs and sockets.
#pragma once

#include <string_view>

#include "meta/model/ops/descriptor.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

struct CreateOp;

// Checks the mode, the owner and the target of a symbolic link. Returns kInvalid or kNameTooLong.
Status CheckCreateRequest(const CreateOp& request);

// Creates an inode and its dentry. A set-group-id parent passes on its group, and to a directory also the
// bit. Returns kExists, kNotFound (the parent was removed), kNotDirectory, kNameTooLong, kInvalid, kNoSpace
// or kTooManyLinks.
Result<Inode> Create(Txn& txn, const CreateOp& request);

struct CreateOp {
  InodeId parent;
  InlineString name;
  uint32_t mode = 0;  // Type and permissions, before the umask is applied.
  uint32_t uid = 0;
  uint32_t gid = 0;
  uint32_t umask = 0;  // Ignored if the parent has a default ACL; see acl(5).
  uint32_t rdev = 0;
  InlineString symlink;  // The target of a symbolic link.
  InodeId reserved;      // An inode from ReserveInode to use instead of a new one, or 0.

  using Reply = Inode;
  OpFlags flags() const { return {}; }
  InodeId routing_inode() const { return parent; }
  Operands<1> operands() const { return {{{parent, Role::kDirectory}}}; }
  Result<Reply> Evaluate(Txn& txn) const { return Create(txn, *this); }
};

// Creates a regular file without a name, as O_TMPFILE does. It is an orphan until it is linked. It inherits
// the group and the default ACL from `request.parent`.
Result<Inode> CreateUnnamed(Txn& txn, const CreateOp& request);

// Creates an orphan of any type in `partition`, without inheriting anything. It gets its name from Link or,
// if it is a directory, from Create with `reserved` set.
Result<Inode> CreateDetached(Txn& txn, PartitionId partition, const CreateOp& request);

// Creates an orphan of type `mode` for a cross-partition transaction to name, because a transaction cannot
// allocate ids. Returns kInvalid unless the type is a directory or a character device (for a whiteout).
Result<Inode> ReserveInode(Txn& txn, PartitionId partition, uint32_t mode);

// Creates the root directory of a new file system.
Inode MakeRoot(Txn& txn, uint32_t mode, uint32_t uid, uint32_t gid);

// A valid name has 1 to 255 bytes, contains neither '/' nor NUL, and is not "." or "..". Returns kNameTooLong
// or kInvalid otherwise.
Status CheckName(std::string_view name);

// Returns kExists if `parent` has an entry called `name`.
Status CheckNameUnused(const Reader& reader, InodeId parent, std::string_view name);

}  // namespace curvefs::meta
