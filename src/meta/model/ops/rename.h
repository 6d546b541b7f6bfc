// rename(2) and renameat2(2).
#pragma once

#include <optional>

#include "meta/model/ops/descriptor.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

// The valid combinations of the flags of renameat2(2).
enum class RenameKind { kReplace, kNoReplace, kExchange, kWhiteout, kWhiteoutNoReplace };

struct RenameReply {
  Inode moved;
  // The inode that the new name referred to before, after the update. With nlink 0 it is an orphan.
  std::optional<Inode> replaced;
};

struct RenameOp;

// Renames atomically: the new name refers to either the old or the new inode at all times. Does nothing if
// both names refer to the same inode. Returns kNotFound; kExists if the kind forbids replacing; kInvalid if a
// directory would move below itself; kNotEmpty, kIsDirectory or kNotDirectory if the target cannot be
// replaced.
Result<RenameReply> Rename(Txn& txn, const RenameOp& request);

struct RenameOp {
  InodeId parent;
  InlineString name;
  InodeId new_parent;
  InlineString new_name;
  RenameKind kind = RenameKind::kReplace;
  uint32_t uid = 0, gid = 0;  // The owner of the whiteout.
  Deletion trash;             // Applies to the entry that is replaced.
  InodeId whiteout;           // An inode from ReserveInode to use for the whiteout, or 0 for a new one.

  using Reply = RenameReply;
  OpFlags flags() const { return {.may_span_partitions = true}; }
  InodeId routing_inode() const { return parent; }
  Operands<2> operands() const {
    return {{{parent, Role::kDirectory, name}, {new_parent, Role::kDirectory, new_name}}};
  }
  Result<Reply> Evaluate(Txn& txn) const { return Rename(txn, *this); }
};

}  // namespace curvefs::meta
