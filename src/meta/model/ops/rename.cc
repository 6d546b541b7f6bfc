#include "meta/model/ops/rename.h"

#include <utility>

#include "common/base/format.h"
#include "meta/model/ops/create.h"
#include "meta/model/ops/names.h"
#include "meta/model/ops/protection.h"

namespace curvefs::meta {
namespace {

// The two parents of a rename. If they are the same directory, both accessors return the same copy.
struct Parents {
  Inode from_copy, to_copy;
  bool same = false;
  Inode& from() { return from_copy; }
  Inode& to() { return same ? from_copy : to_copy; }
};

// Returns whether `dir` is `ancestor` or one of its descendants.
Result<bool> IsBelow(Txn& txn, InodeId dir, InodeId ancestor) {
  // A corrupt tree may contain a cycle. Detect it with Brent's algorithm.
  InodeId mark;
  uint64_t steps = 0, next_mark = 1;
  for (InodeId at = dir;;) {
    if (at == ancestor) return true;
    if (at == kRootInode || !at) return false;
    if (at == mark)
      return Fail(Code::kCorrupt, fmt::format("directory {} is its own ancestor; run `curvefs fsck`", at));
    if (++steps == next_mark) {
      mark = at;
      next_mark *= 2;
    }
    ASSIGN_OR_RETURN(Inode inode,
                     txn.Reader::GetInode(at));  // Bypasses usage tracking, which costs a search per inode.
    at = inode.parent;
  }
}

Status AddWhiteout(Txn& txn, const RenameOp& request, Inode* parent) {
  CreateOp whiteout{.parent = parent->id,
                    .name = request.name,
                    .mode = S_IFCHR,
                    .uid = request.uid,
                    .gid = request.gid,
                    .reserved = request.whiteout};
  txn.PutInode(*parent);
  ASSIGN_OR_RETURN(Inode made, Create(txn, whiteout));
  ASSIGN_OR_RETURN(*parent, txn.GetInode(parent->id));
  return Status();
}

}  // namespace

Result<RenameReply> Rename(Txn& txn, const RenameOp& request) {
  RETURN_IF_ERROR(CheckName(request.name));
  RETURN_IF_ERROR(CheckName(request.new_name));
  Parents parents;
  parents.same = request.parent == request.new_parent;
  ASSIGN_OR_RETURN(parents.from_copy, txn.GetDirectory(request.parent));
  if (!parents.same) {
    ASSIGN_OR_RETURN(parents.to_copy, txn.GetDirectory(request.new_parent));
  }
  if (parents.to().nlink == 0) return Fail(Code::kNotFound);
  const bool exchange = request.kind == RenameKind::kExchange;

  ASSIGN_OR_RETURN(Dentry dentry, txn.GetDentry(request.parent, request.name));
  ASSIGN_OR_RETURN(Inode moved, txn.GetInode(dentry.inode));
  std::optional<Inode> target;
  auto target_dentry = txn.GetDentry(request.new_parent, request.new_name);
  if (target_dentry) {
    if (request.kind == RenameKind::kNoReplace || request.kind == RenameKind::kWhiteoutNoReplace)
      return Fail(Code::kExists);
    ASSIGN_OR_RETURN(target, txn.GetInode(target_dentry->inode));
  } else if (target_dentry.error().code() != Code::kNotFound) {
    return Fail(target_dentry.error());
  } else if (exchange) {
    return Fail(Code::kNotFound);
  }
  if (target && target->id == moved.id) return RenameReply{moved, std::nullopt};
  RETURN_IF_ERROR(CheckRemovable(parents.from(), moved));
  RETURN_IF_ERROR(target ? CheckRemovable(parents.to(), *target) : CheckNotImmutable(parents.to()));

  // Prevent cycles: neither directory may end up below itself.
  if (!parents.same) {
    if (moved.is_dir() || (exchange && target->is_dir())) txn.NoteDirectoryMove();
    if (moved.is_dir()) {
      ASSIGN_OR_RETURN(bool below, IsBelow(txn, request.new_parent, moved.id));
      if (below) return Fail(Code::kInvalid);
    }
    if (exchange && target->is_dir()) {
      ASSIGN_OR_RETURN(bool below, IsBelow(txn, request.parent, target->id));
      if (below) return Fail(Code::kInvalid);
    }
  }
  if (target && !exchange) {
    if (target->is_dir() && !moved.is_dir()) return Fail(Code::kIsDirectory);
    if (!target->is_dir() && moved.is_dir()) return Fail(Code::kNotDirectory);
    RETURN_IF_ERROR(DeleteName(txn, &parents.to(), request.new_name, &*target, request.trash));
  }
  if (!parents.same && moved.is_dir() && !(target && target->is_dir()) && parents.to().nlink >= kMaxLinks) {
    return Fail(Code::kTooManyLinks);
  }

  // These calls also update a moved directory's ".." and the link counts of its parents.
  RETURN_IF_ERROR(txn.RemoveDentry(&parents.from(), request.name, &moved));
  if (exchange) RETURN_IF_ERROR(txn.RemoveDentry(&parents.to(), request.new_name, &*target));
  txn.AddDentry(&parents.to(), request.new_name, &moved);
  moved.ctime = txn.now();
  if (exchange) {
    txn.AddDentry(&parents.from(), request.name, &*target);
    target->ctime = txn.now();
  }
  if (target) txn.PutInode(*target);
  if (request.kind == RenameKind::kWhiteout || request.kind == RenameKind::kWhiteoutNoReplace)
    RETURN_IF_ERROR(AddWhiteout(txn, request, &parents.from()));
  txn.PutInode(moved);
  txn.PutInode(parents.from());
  if (!parents.same) txn.PutInode(parents.to());
  return RenameReply{std::move(moved), exchange ? std::nullopt : std::move(target)};
}

}  // namespace curvefs::meta
