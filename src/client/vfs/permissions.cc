#include "client/vfs/permissions.h"

#include <fcntl.h>

#include <algorithm>

#include "meta/model/ops/attributes.h"

namespace curvefs::vfs {
namespace {

// The access check algorithm of acl(5), for a user who is not the owner.
bool AclGrants(const Identity& user, const meta::Inode& inode, const meta::Acl& acl, uint32_t wanted) {
  using meta::AclEntry;
  // With an ACL, the group bits of the mode are its mask.
  const auto grants = [&](const AclEntry& entry) { return (wanted & ~(entry.perm & inode.mode >> 3)) == 0; };
  bool in_some_group = false;
  for (const AclEntry& entry : acl) {  // Users precede groups.
    if (entry.tag == AclEntry::kUser && entry.id == user.uid) return grants(entry);
    if ((entry.tag == AclEntry::kGroupObj && user.IsMemberOf(inode.gid)) ||
        (entry.tag == AclEntry::kGroup && user.IsMemberOf(entry.id))) {
      if (grants(entry)) return true;
      in_some_group = true;
    }
  }
  return !in_some_group && (wanted & ~inode.mode) == 0;
}

bool Grants(const Identity& user, const meta::Inode& inode, const meta::Acl& acl, uint32_t wanted) {
  if (user.is_root()) return (wanted & kMayExecute) == 0 || inode.is_dir() || (inode.mode & 0111) != 0;
  if (user.uid == inode.uid) return (wanted & ~(inode.mode >> 6)) == 0;
  // An unknown user could be one to whom the mode or the ACL grants less than to the others.
  if (user.uid == kUnknownId)
    return (wanted & ~(inode.mode & inode.mode >> 3 & inode.mode >> 6)) == 0 &&
           std::ranges::all_of(acl, [&](const meta::AclEntry& entry) { return (wanted & ~entry.perm) == 0; });
  // Linux ignores an ACL whose mask is empty.
  if (!acl.empty() && (inode.mode & S_IRWXG) != 0) return AclGrants(user, inode, acl, wanted);
  return (wanted & ~(inode.mode >> (user.IsMemberOf(inode.gid) ? 3 : 0))) == 0;
}

}  // namespace

bool Identity::IsMemberOf(uint32_t group) const {
  return group == gid || std::ranges::find(groups, group) != groups.end();
}

Result<meta::Acl> ReadAccessAcl(Vfs& vfs, const meta::Inode& inode) {
  if ((inode.flags & meta::kHasAccessAcl) == 0) return meta::Acl();
  const auto value = vfs.GetXattr(inode.id, meta::kAclAccess);
  if (value) return meta::ParseAcl(*value);
  if (value.error().code() == Code::kNoAttribute) return meta::Acl();
  return Fail(value.error());
}

Status CheckAccess(const Identity& user, const meta::Inode& inode, const meta::Acl& acl, uint32_t wanted) {
  return Grants(user, inode, acl, wanted) ? Code::kOk : Code::kAccessDenied;
}

Status CheckPathAccess(client::MetaClient& meta, const Identity& user, InodeId id, uint32_t wanted) {
  for (int depth = 0; id && !client::IsTrashInode(id) && depth < meta::kMaxAncestorWalk; ++depth) {
    ASSIGN_OR_RETURN(const meta::Inode inode, meta.GetInode(id));
    meta::Acl acl;
    if ((inode.flags & meta::kHasAccessAcl) != 0) {
      ASSIGN_OR_RETURN(const std::string value, meta.Execute(meta::GetXattrOp{id, meta::kAclAccess}));
      ASSIGN_OR_RETURN(acl, meta::ParseAcl(value));
    }
    RETURN_IF_ERROR(CheckAccess(user, inode, acl, std::exchange(wanted, kMayExecute)));
    if (id == meta.root()) return {};
    if (meta.IsView(inode.parent)) {
      ASSIGN_OR_RETURN(const InodeId former_parent, meta.FormerParentOf(id));
      RETURN_IF_ERROR(CheckPathAccess(meta, user, former_parent, kMayExecute));
    }
    id = inode.parent;
  }
  return Code::kAccessDenied;
}

Status CheckOpen(const Identity& user, const meta::Inode& inode, const meta::Acl& acl, int flags) {
  uint32_t wanted = 0;
  if ((flags & O_ACCMODE) != O_WRONLY) wanted |= kMayRead;
  if ((flags & O_ACCMODE) != O_RDONLY || (flags & O_TRUNC) != 0) wanted |= kMayWrite;
  RETURN_IF_ERROR(CheckAccess(user, inode, acl, wanted));
  return (flags & O_NOATIME) == 0 || user.ActsAsOwnerOf(inode) ? Code::kOk : Code::kNotPermitted;
}

Status CheckSticky(const Identity& user, const meta::Inode& dir, const meta::Inode& child) {
  const bool permitted = (dir.mode & S_ISVTX) == 0 || user.ActsAsOwnerOf(dir) || user.ActsAsOwnerOf(child);
  return permitted ? Code::kOk : Code::kNotPermitted;
}

Status CheckHardLink(const Identity& user, const meta::Inode& inode, const meta::Acl& acl) {
  const bool set_id =
      (inode.mode & S_ISUID) != 0 || (inode.mode & (S_ISGID | S_IXGRP)) == (S_ISGID | S_IXGRP);
  const bool safe = inode.is_file() && !set_id && Grants(user, inode, acl, kMayRead | kMayWrite);
  return safe || user.ActsAsOwnerOf(inode) ? Code::kOk : Code::kNotPermitted;
}

Result<SetAttr> CheckSetAttr(const Identity& user, const meta::Inode& inode, const meta::Acl& acl,
                             SetAttr change) {
  if (user.is_root()) return change;
  const auto sets = [&change](uint32_t bits) { return (change.what & bits) != 0; };
  const bool owner = user.uid == inode.uid, writer = Grants(user, inode, acl, kMayWrite);
  if (sets(SetAttr::kUid) && (!owner || change.uid != inode.uid)) return Fail(Code::kNotPermitted);
  if (sets(SetAttr::kGid) && (!owner || (change.gid != inode.gid && !user.IsMemberOf(change.gid))))
    return Fail(Code::kNotPermitted);
  if (sets(SetAttr::kMode)) {
    // Kernels before 5.12 clear set-id bits in this way on behalf of a writer.
    const bool for_write =
        writer && change.mode != (inode.mode & 07777) && meta::OnlyClearsSetId(inode, change.mode);
    if (!owner && !for_write) return Fail(Code::kNotPermitted);
    if (!user.IsMemberOf(sets(SetAttr::kGid) ? change.gid : inode.gid)) change.mode &= ~uint32_t{S_ISGID};
  }
  if (sets(SetAttr::kAtime | SetAttr::kMtime) && !owner) return Fail(Code::kNotPermitted);
  if (sets(SetAttr::kSize)) {
    if (!change.by_handle && !writer) return Fail(Code::kAccessDenied);
    change.what |= SetAttr::kKillSuidGid;
  } else if (sets(SetAttr::kAtimeNow | SetAttr::kMtimeNow) && !owner) {
    // A writer may set both times to the present, but not just one.
    if (!sets(SetAttr::kAtimeNow) || !sets(SetAttr::kMtimeNow)) return Fail(Code::kNotPermitted);
    if (!writer) return Fail(Code::kAccessDenied);
  }
  return change;
}

Status CheckSquashedSetAttr(const meta::Squash& squash, const meta::Inode& inode, const SetAttr& change) {
  if (!squash.enabled()) return {};
  meta::SetAttrOp request;
  if (change.what & SetAttr::kMode) request.mode = change.mode;
  if (change.what & SetAttr::kUid) request.uid = change.uid;
  if (change.what & SetAttr::kGid) request.gid = change.gid;
  return meta::CheckSquashedSetAttr(squash, inode, request);
}

Status CheckXattrAccess(const Identity& user, const meta::Inode& inode, const meta::Acl& acl,
                        std::string_view name, Permission wanted) {
  const bool writes = wanted == kMayWrite;
  const Code refusal = writes ? Code::kNotPermitted : Code::kNoAttribute;
  if (name.starts_with("trusted.")) return user.is_root() ? Code::kOk : refusal;
  if (name.starts_with("security.")) return !writes || user.is_root() ? Code::kOk : refusal;
  if (name.starts_with("system.")) return !writes || user.ActsAsOwnerOf(inode) ? Code::kOk : refusal;
  if (name.starts_with("user.")) {
    if (!inode.is_file() && !inode.is_dir()) return refusal;
    if (writes && inode.is_dir() && (inode.mode & S_ISVTX) != 0 && !user.ActsAsOwnerOf(inode)) return refusal;
  }
  return CheckAccess(user, inode, acl, wanted);
}

uint32_t ModeOfNewFile(const Identity& user, const meta::Inode& dir, uint32_t mode) {
  const bool foreign_group = (dir.mode & S_ISGID) != 0 && !user.is_root() && !user.IsMemberOf(dir.gid);
  return foreign_group && !S_ISDIR(mode) ? mode & ~uint32_t{S_ISGID} : mode;
}

}  // namespace curvefs::vfs
