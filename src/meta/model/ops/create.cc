#include "meta/model/ops/create.h"

#include "meta/model/acl.h"
#include "meta/model/ops/protection.h"

namespace curvefs::meta {
namespace {

// Sets the mode, owner and ACLs of a new inode in `parent`.
Status Inherit(Txn& txn, const Inode& parent, const CreateOp& request, Inode* inode) {
  inode->mode = request.mode;
  inode->uid = request.uid;
  inode->gid = request.gid;
  if ((parent.mode & S_ISGID) != 0) {
    inode->gid = parent.gid;
    if (inode->is_dir()) inode->mode |= S_ISGID;
  }
  if (inode->is_symlink()) return Status();
  if ((parent.flags & kHasDefaultAcl) == 0) {
    inode->mode &= ~(request.umask & 0777);
    return Status();
  }
  std::string value;
  RETURN_IF_ERROR(txn.view().Get(XattrKey(txn.fs().fs, parent.id, kAclDefault), &value));
  ASSIGN_OR_RETURN(Acl acl, ParseAcl(value));
  if (inode->is_dir()) {
    txn.Set(XattrKey(txn.fs().fs, inode->id, kAclDefault), value);
    inode->flags |= kHasDefaultAcl | kHasXattrs;
  }
  meta::Inherit(&acl, &inode->mode);
  if (!IsMinimal(acl)) {
    txn.Set(XattrKey(txn.fs().fs, inode->id, kAclAccess), FormatAcl(acl));
    inode->flags |= kHasAccessAcl | kHasXattrs;
  }
  return Status();
}

// Sets the attributes that do not depend on the parent.
void FillNew(const Txn& txn, const CreateOp& request, Inode* inode) {
  inode->atime = inode->mtime = inode->ctime = inode->btime = txn.now();
  if (inode->is_symlink()) {
    inode->symlink = request.symlink.view();
    inode->length = request.symlink.size();
  }
  if (S_ISBLK(inode->mode) || S_ISCHR(inode->mode)) inode->rdev = request.rdev;
}

Result<Inode> MakeInode(Txn& txn, const Inode& parent, const CreateOp& request) {
  Inode inode;
  if (request.reserved) {
    ASSIGN_OR_RETURN(inode, txn.GetInode(request.reserved));
    if (inode.nlink != 0 || inode.former_parent || ((inode.mode ^ request.mode) & S_IFMT) != 0)
      return Fail(Code::kInvalid);
    txn.DeleteOrphan(inode.id);
  } else {
    ASSIGN_OR_RETURN(inode.id, txn.NewInode(PartitionOf(parent.id)));
  }
  RETURN_IF_ERROR(Inherit(txn, parent, request, &inode));
  inode.nlink = inode.is_dir() ? 2 : 1;
  FillNew(txn, request, &inode);
  return inode;
}

}  // namespace

Status CheckCreateRequest(const CreateOp& request) {
  // Linux lets not even root modify or delete a file whose owner is -1.
  if (request.uid == UINT32_MAX || request.gid == UINT32_MAX) return Code::kInvalid;
  if ((request.mode & ~uint32_t{S_IFMT | 07777}) != 0) return Code::kInvalid;
  switch (request.mode & S_IFMT) {
    case S_IFREG:
    case S_IFDIR:
    case S_IFCHR:
    case S_IFBLK:
    case S_IFIFO:
    case S_IFSOCK:
      return Status();
    case S_IFLNK:
      if (request.symlink.empty() || request.symlink.view().contains('\0')) return Code::kInvalid;
      if (request.symlink.size() > kMaxSymlink) return Code::kNameTooLong;
      return Status();
    default:
      return Code::kInvalid;
  }
}

Status CheckName(std::string_view name) {
  if (name.size() > kMaxName) return Code::kNameTooLong;
  if (name.empty() || name == "." || name == ".." || name.find('/') != name.npos ||
      name.find('\0') != name.npos) {
    return Code::kInvalid;
  }
  return Status();
}

Status CheckNameUnused(const Reader& reader, InodeId parent, std::string_view name) {
  auto existing = reader.GetDentry(parent, name);
  if (existing) return Code::kExists;
  return existing.error().code() == Code::kNotFound ? Status() : existing.error();
}

Result<Inode> Create(Txn& txn, const CreateOp& request) {
  RETURN_IF_ERROR(CheckName(request.name));
  RETURN_IF_ERROR(CheckCreateRequest(request));
  ASSIGN_OR_RETURN(Inode parent, txn.GetDirectory(request.parent));
  if (parent.nlink == 0) return Fail(Code::kNotFound);  // Removed, but still open as a working directory.
  RETURN_IF_ERROR(CheckNameUnused(txn, parent.id, request.name));
  RETURN_IF_ERROR(CheckNotImmutable(parent));
  if (S_ISDIR(request.mode) && parent.nlink >= kMaxLinks) return Fail(Code::kTooManyLinks);
  ASSIGN_OR_RETURN(Inode inode, MakeInode(txn, parent, request));
  txn.AddDentry(&parent, request.name, &inode);
  txn.PutInode(inode);
  txn.PutInode(parent);
  return inode;
}

Result<Inode> CreateUnnamed(Txn& txn, const CreateOp& request) {
  RETURN_IF_ERROR(CheckCreateRequest(request));
  if (!S_ISREG(request.mode)) return Fail(Code::kInvalid);
  ASSIGN_OR_RETURN(Inode parent, txn.GetDirectory(request.parent));
  if (parent.nlink == 0) return Fail(Code::kNotFound);
  RETURN_IF_ERROR(CheckNotImmutable(parent));
  ASSIGN_OR_RETURN(Inode inode, MakeInode(txn, parent, request));
  inode.nlink = 0;
  inode.former_parent = parent.id;
  txn.RequireSpaceFor({inode.id, {}, ShareIn(parent.id, inode)});
  txn.PutInode(inode);
  txn.PutOrphan(inode.id);
  return inode;
}

Result<Inode> CreateDetached(Txn& txn, PartitionId partition, const CreateOp& request) {
  RETURN_IF_ERROR(CheckCreateRequest(request));
  Inode inode;
  ASSIGN_OR_RETURN(inode.id, txn.NewInode(partition));
  inode.mode = request.mode;
  inode.uid = request.uid;
  inode.gid = request.gid;
  FillNew(txn, request, &inode);
  txn.PutInode(inode);
  txn.PutOrphan(inode.id);
  return inode;
}

Result<Inode> ReserveInode(Txn& txn, PartitionId partition, uint32_t mode) {
  if (!S_ISDIR(mode) && !S_ISCHR(mode)) return Fail(Code::kInvalid);
  return CreateDetached(txn, partition, {.mode = mode & S_IFMT});
}

Inode MakeRoot(Txn& txn, uint32_t mode, uint32_t uid, uint32_t gid) {
  Inode root;
  root.id = kRootInode;
  root.mode = S_IFDIR | (mode & 07777);
  root.uid = uid;
  root.gid = gid;
  root.nlink = 2;
  root.parent = kRootInode;
  root.atime = root.mtime = root.ctime = root.btime = txn.now();
  txn.PutInode(root);
  return root;
}

}  // namespace curvefs::meta
