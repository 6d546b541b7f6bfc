#include "client/fuse/squasher.h"

#include <fcntl.h>

#include "client/vfs/permissions.h"
#include "client/vfs/virtual_names.h"
#include "meta/model/ops/protection.h"

namespace curvefs::fuse {
namespace {

using vfs::kMayExecute;
using vfs::kMayRead;
using vfs::kMayWrite;

struct InodeAndAcl {
  meta::Inode inode;
  meta::Acl acl;
};

Result<InodeAndAcl> ReadInodeAndAcl(vfs::Vfs& vfs, InodeId id) {
  InodeAndAcl out;
  ASSIGN_OR_RETURN(out.inode, vfs.GetAttr(id));
  ASSIGN_OR_RETURN(out.acl, vfs::ReadAccessAcl(vfs, out.inode));
  return out;
}

vfs::Identity MappedIdentity(const meta::Squash& squash, const vfs::Caller& mapped) {
  vfs::Identity user{mapped.uid, mapped.gid, vfs::GroupsOf(mapped)};
  for (uint32_t& gid : user.groups) gid = squash.MapGid(gid);
  return user;
}

// Checks the permissions of a squashed caller, and removes from an operation what only root may ask for.
class PermissionCheck {
 public:
  PermissionCheck(vfs::Vfs& vfs, vfs::Identity user, InodeId inode)
      : vfs_(vfs), user_(std::move(user)), inode_(inode) {}

  // The remaining operations need no permission, or use a handle.
  Status operator()(const auto&) const { return {}; }

  Status operator()(const Lookup& op) const {
    // The kernel looks these names up to resolve an NFS file handle.
    return op.name == "." || op.name == ".." ? Status() : Require(inode_, kMayExecute);
  }
  Status operator()(const OpenDir&) const { return Require(inode_, kMayRead); }
  Status operator()(const Access& op) const {
    ASSIGN_OR_RETURN(const InodeAndAcl file, ReadInodeAndAcl(vfs_, inode_));
    if ((op.mask & kMayWrite) != 0) RETURN_IF_ERROR(meta::CheckNotImmutable(file.inode));
    return vfs::CheckAccess(user_, file.inode, file.acl, op.mask);
  }

  Status operator()(const Symlink&) const { return Require(inode_, kMayChangeEntries); }
  Status operator()(const MkDir&) const { return Require(inode_, kMayChangeEntries); }
  Status operator()(const MkNod&) const { return Require(inode_, kMayChangeEntries); }
  Status operator()(const Create&) const { return Require(inode_, kMayChangeEntries); }
  Status operator()(const Link& op) const {
    ASSIGN_OR_RETURN(const InodeAndAcl file, ReadInodeAndAcl(vfs_, op.inode));
    RETURN_IF_ERROR(vfs::CheckHardLink(user_, file.inode, file.acl));
    return Require(inode_, kMayChangeEntries);
  }
  Status operator()(const Unlink& op) const { return CheckRemoval(inode_, op.name, false); }
  Status operator()(const RmDir& op) const { return CheckRemoval(inode_, op.name, false); }
  Status operator()(const Rename& op) const {
    const bool moves = inode_ != op.new_parent;
    RETURN_IF_ERROR(CheckRemoval(inode_, op.name, moves));
    return CheckRemoval(op.new_parent, op.new_name, moves && op.mode == meta::RenameKind::kExchange);
  }

  Status Adjust(Open& op) const {
    op.kill_suid_gid = (op.flags & O_TRUNC) != 0;
    if ((op.flags & vfs::kOpenForExec) != 0) return Require(inode_, kMayExecute);
    ASSIGN_OR_RETURN(const InodeAndAcl file, ReadInodeAndAcl(vfs_, inode_));
    return vfs::CheckOpen(user_, file.inode, file.acl, op.flags);
  }
  Status Adjust(Write& op) const {
    op.flags.kill_suid_gid |= !op.flags.from_page_cache;
    return {};
  }
  Status Adjust(SetAttributes& op) const {
    ASSIGN_OR_RETURN(const InodeAndAcl file, ReadInodeAndAcl(vfs_, inode_));
    ASSIGN_OR_RETURN(op.change, vfs::CheckSetAttr(user_, file.inode, file.acl, op.change));
    return {};
  }
  Status Adjust(SetXattr& op) const {
    ASSIGN_OR_RETURN(const InodeAndAcl file, ReadInodeAndAcl(vfs_, inode_));
    op.kill_sgid = !user_.IsMemberOf(file.inode.gid);
    return vfs::CheckXattrAccess(user_, file.inode, file.acl, op.name, kMayWrite);
  }

  Status operator()(const GetXattr& op) const {
    // The kernel reads these itself, with the credentials of whichever process it is serving.
    if (op.name.starts_with("system.") || op.name.starts_with("security.")) return {};
    ASSIGN_OR_RETURN(const InodeAndAcl file, ReadInodeAndAcl(vfs_, inode_));
    return vfs::CheckXattrAccess(user_, file.inode, file.acl, op.name, kMayRead);
  }
  Status operator()(const RemoveXattr& op) const {
    ASSIGN_OR_RETURN(const InodeAndAcl file, ReadInodeAndAcl(vfs_, inode_));
    // The kernel removes the capabilities of a file on behalf of a writer.
    if (op.name == "security.capability") return vfs::CheckAccess(user_, file.inode, file.acl, kMayWrite);
    return vfs::CheckXattrAccess(user_, file.inode, file.acl, op.name, kMayWrite);
  }

 private:
  static constexpr uint32_t kMayChangeEntries = kMayWrite | kMayExecute;

  Status Require(InodeId id, uint32_t wanted) const {
    ASSIGN_OR_RETURN(const InodeAndAcl file, ReadInodeAndAcl(vfs_, id));
    return vfs::CheckAccess(user_, file.inode, file.acl, wanted);
  }

  // Checks that the user may remove or replace `name`, which need not exist. A directory that gets a
  // `new_parent` must be writable, because its ".." changes.
  Status CheckRemoval(InodeId parent, std::string_view name, bool new_parent) const {
    ASSIGN_OR_RETURN(const InodeAndAcl dir, ReadInodeAndAcl(vfs_, parent));
    RETURN_IF_ERROR(vfs::CheckAccess(user_, dir.inode, dir.acl, kMayChangeEntries));
    if ((dir.inode.mode & S_ISVTX) == 0 && !new_parent) return {};
    const auto child = vfs_.Lookup({}, parent, name);
    if (!child) return child.error().code() == Code::kNotFound ? Status() : child.error();
    vfs_.Forget(child->inode.id, 1);
    RETURN_IF_ERROR(vfs::CheckSticky(user_, dir.inode, child->inode));
    return new_parent && child->inode.is_dir() ? Require(child->inode.id, kMayWrite) : Status();
  }

  vfs::Vfs& vfs_;
  const vfs::Identity user_;
  const InodeId inode_;
};

// Applies the rules of meta/model/squash.h, which hold for every caller, even for one that has capabilities.
class MountRules {
 public:
  MountRules(vfs::Vfs& vfs, const meta::Squash& squash, const Request& request)
      : vfs_(vfs), squash_(squash), caller_(request.caller), inode_(request.inode) {}

  Status operator()(auto&) const { return {}; }

  Status operator()(Create& op) const { return StripSetgid(&op.mode); }
  Status operator()(MkNod& op) const {
    RETURN_IF_ERROR(meta::CheckSquashedCreate(squash_, op.mode, caller_.uid, caller_.gid, op.rdev));
    return StripSetgid(&op.mode);
  }
  Status operator()(Link& op) const {
    ASSIGN_OR_RETURN(const meta::Inode inode, vfs_.GetAttr(op.inode));
    return inode.nlink > 0 || squash_.AllowsUid(inode.uid) ? Code::kOk : Code::kNotFound;
  }
  Status operator()(SetAttributes& op) const {
    ASSIGN_OR_RETURN(const meta::Inode inode, vfs_.GetAttr(inode_));
    return vfs::CheckSquashedSetAttr(squash_, inode, op.change);
  }
  Status operator()(SetXattr& op) const { return CheckXattr(op.name, /*remove=*/false); }
  Status operator()(RemoveXattr& op) const { return CheckXattr(op.name, /*remove=*/true); }

 private:
  Status CheckXattr(std::string_view name, bool remove) const {
    ASSIGN_OR_RETURN(const meta::Inode inode, vfs_.GetAttr(inode_));
    return meta::CheckSquashedXattr(squash_, inode, name, remove);
  }

  Status StripSetgid(uint32_t* mode) const {
    if ((*mode & S_ISGID) == 0) return {};
    ASSIGN_OR_RETURN(const meta::Inode dir, vfs_.GetAttr(inode_));
    *mode = vfs::ModeOfNewFile(MappedIdentity(squash_, caller_), dir, *mode);
    return {};
  }

  vfs::Vfs& vfs_;
  const meta::Squash& squash_;
  const vfs::Caller caller_;
  const InodeId inode_;
};

// Returns whether the request concerns a virtual file, or looks one up.
bool IsForVirtualFile(const Request& request, InodeId root) {
  if (vfs::IsVirtualInode(request.inode)) return true;
  const auto* lookup = std::get_if<Lookup>(&request.operation);
  return lookup != nullptr && request.inode == root && vfs::ParseVirtualName(lookup->name);
}

}  // namespace

Result<Request> SquashRequest(vfs::Vfs& vfs, const meta::Squash& squash, InodeId root, Request request) {
  if (IsForVirtualFile(request, root)) return request;
  vfs::Caller& caller = request.caller;
  const bool squashed = squash.all() || caller.uid == 0 || caller.gid == 0;
  if (squash.all() || caller.uid == 0) caller.groups.emplace();
  caller.uid = squash.MapUid(caller.uid);
  caller.gid = squash.MapGid(caller.gid);
  if (squashed) {
    const PermissionCheck check(vfs, MappedIdentity(squash, caller), request.inode);
    RETURN_IF_ERROR(std::visit(
        [&check](auto& op) {
          if constexpr (requires { check.Adjust(op); }) {
            return check.Adjust(op);
          } else {
            return check(op);
          }
        },
        request.operation));
  }
  RETURN_IF_ERROR(std::visit(MountRules(vfs, squash, request), request.operation));
  return request;
}

}  // namespace curvefs::fuse
