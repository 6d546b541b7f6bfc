#include "client/library/names.h"

#include <stdio.h>

#include "client/library/path_resolver.h"

namespace curvefs::library {
namespace {

constexpr uint32_t kMayChangeEntries = vfs::kMayWrite | vfs::kMayExecute;

Result<Location> LocateNewName(Context& context, std::string_view path, bool for_directory = false) {
  ASSIGN_OR_RETURN(Location at, LocateForCreation(context, path, Follow::kNever));
  if (at.inode) return Fail(Code::kExists);
  if (at.trailing_slash && !for_directory) return Fail(Code::kNotFound);
  RETURN_IF_ERROR(context.CheckWritable(at.dir.id));
  return at;
}

Status FinishCreation(Context& context, const Result<vfs::Entry>& entry) {
  if (entry) context.vfs.Forget(entry->inode.id, 1);
  return context.FinishMutation(entry);
}

// Checks that the user may remove or replace the entry, and that it has the expected type.
Status CheckRemoval(Context& context, const Location& at, bool is_dir) {
  RETURN_IF_ERROR(context.CheckAccess(at.dir, kMayChangeEntries));
  RETURN_IF_ERROR(vfs::CheckSticky(context.user, at.dir, *at.inode));
  if (at.inode->is_dir() == is_dir) return {};
  return is_dir ? Code::kNotDirectory : Code::kIsDirectory;
}

// Returns whether `dir` is `ancestor` or is below it. The metadata operation makes the authoritative check.
bool IsWithin(Context& context, meta::Inode dir, const meta::Inode& ancestor) {
  while (ancestor.is_dir() && dir.id != ancestor.id && dir.id != context.file_system.root()) {
    auto parent = context.file_system.meta().GetInode(dir.parent);
    if (!parent || parent->id == dir.id) return false;
    dir = *std::move(parent);
  }
  return dir.id == ancestor.id;
}

Status CheckRename(Context& context, const Location& from, const Location& to, bool exchange) {
  const bool is_dir = from.inode->is_dir(), target_is_dir = exchange ? to.inode->is_dir() : is_dir;
  if ((from.trailing_slash && !is_dir) || (to.trailing_slash && !target_is_dir)) return Code::kNotDirectory;
  const bool moves = from.dir.id != to.dir.id;
  if (moves && IsWithin(context, to.dir, *from.inode)) return Code::kLoop;
  if (moves && to.inode && IsWithin(context, from.dir, *to.inode))
    return exchange ? Code::kLoop : Code::kNotEmpty;
  if (to.inode && to.inode->id == from.inode->id) return {};
  RETURN_IF_ERROR(CheckRemoval(context, from, is_dir));
  RETURN_IF_ERROR(to.inode ? CheckRemoval(context, to, target_is_dir)
                           : context.CheckAccess(to.dir, kMayChangeEntries));
  // A directory that gets another parent must be writable, because its ".." changes.
  if (moves && is_dir) RETURN_IF_ERROR(context.CheckAccess(*from.inode, vfs::kMayWrite));
  if (moves && exchange && target_is_dir) RETURN_IF_ERROR(context.CheckAccess(*to.inode, vfs::kMayWrite));
  return {};
}

}  // namespace

Result<uint32_t> CheckCreate(Context& context, const meta::Inode& dir, uint32_t mode) {
  RETURN_IF_ERROR(context.CheckAccess(dir, kMayChangeEntries));
  // Linux retains a set-group-id bit that has no effect, but a squashing token does not.
  const bool check_setgid = (mode & S_IXGRP) != 0 || context.file_system.squash().enabled();
  return check_setgid ? vfs::ModeOfNewFile(context.user, dir, mode) : mode;
}

Status MkDir(Context& context, std::string_view path, uint32_t mode) {
  ASSIGN_OR_RETURN(const Location at, LocateNewName(context, path, /*for_directory=*/true));
  ASSIGN_OR_RETURN(mode, CheckCreate(context, at.dir, mode & 01777));
  return FinishCreation(context, context.vfs.MkDir(context.caller, at.dir.id, at.name, mode));
}

Status MkNod(Context& context, std::string_view path, uint32_t mode, uint64_t device) {
  if (S_ISDIR(mode)) return Code::kNotPermitted;
  const bool is_device = S_ISCHR(mode) || S_ISBLK(mode);
  if (!is_device && !S_ISFIFO(mode) && !S_ISSOCK(mode) && !S_ISREG(mode) && (mode & S_IFMT) != 0)
    return {Code::kInvalid, "the mode has an unknown file type"};
  if (device > UINT32_MAX) return {Code::kInvalid, "the device number has more than 32 bits"};
  ASSIGN_OR_RETURN(const Location at, LocateNewName(context, path));
  ASSIGN_OR_RETURN(mode, CheckCreate(context, at.dir, mode & (S_IFMT | 07777)));
  const bool is_whiteout = S_ISCHR(mode) && device == 0;
  if (is_device && !is_whiteout && !context.user.is_root()) return Code::kNotPermitted;
  return FinishCreation(
      context, context.vfs.MkNod(context.caller, at.dir.id, at.name, mode, static_cast<uint32_t>(device)));
}

Status Symlink(Context& context, std::string_view target, std::string_view path) {
  if (target.empty()) return Code::kNotFound;
  if (target.size() > kMaxSymlink) return Code::kNameTooLong;
  ASSIGN_OR_RETURN(const Location at, LocateNewName(context, path));
  RETURN_IF_ERROR(context.CheckAccess(at.dir, kMayChangeEntries));
  return FinishCreation(context, context.vfs.Symlink(context.caller, at.dir.id, at.name, target));
}

Status Link(Context& context, const meta::Inode& inode, std::string_view new_path) {
  ASSIGN_OR_RETURN(const Location at, LocateNewName(context, new_path));
  if (context.protections.hard_links) {
    ASSIGN_OR_RETURN(const meta::Acl acl, context.AclOf(inode));
    RETURN_IF_ERROR(vfs::CheckHardLink(context.user, inode, acl));
  }
  RETURN_IF_ERROR(context.CheckAccess(at.dir, kMayChangeEntries));
  if (inode.is_dir()) return Code::kNotPermitted;
  return FinishCreation(context, context.vfs.Link(context.caller, inode.id, at.dir.id, at.name));
}

Status Unlink(Context& context, std::string_view path) {
  ASSIGN_OR_RETURN(const Location at, Locate(context, path, Follow::kNever));
  if (!at.is_entry()) return Code::kIsDirectory;
  RETURN_IF_ERROR(context.CheckWritable(at.dir.id));
  if (!at.inode) return Code::kNotFound;
  if (at.trailing_slash) return at.inode->is_dir() ? Code::kIsDirectory : Code::kNotDirectory;
  RETURN_IF_ERROR(CheckRemoval(context, at, /*is_dir=*/false));
  return context.FinishMutation(context.vfs.Unlink(context.caller, at.dir.id, at.name));
}

Status RmDir(Context& context, std::string_view path) {
  ASSIGN_OR_RETURN(const Location at, Locate(context, path, Follow::kNever));
  if (!at.is_entry())
    return at.name == ".." ? Code::kNotEmpty : at.name == "." ? Code::kInvalid : Code::kBusy;
  RETURN_IF_ERROR(context.CheckWritable(at.dir.id));
  if (!at.inode) return Code::kNotFound;
  RETURN_IF_ERROR(CheckRemoval(context, at, /*is_dir=*/true));
  return context.FinishMutation(context.vfs.RmDir(context.caller, at.dir.id, at.name));
}

Status Rename(Context& context, std::string_view path, std::string_view new_path, unsigned flags) {
  ASSIGN_OR_RETURN(const meta::RenameKind mode, vfs::ParseRenameFlags(flags));
  const bool exchange = flags == RENAME_EXCHANGE, no_replace = (flags & RENAME_NOREPLACE) != 0;
  ASSIGN_OR_RETURN(const Location from, Locate(context, path, Follow::kNever));
  ASSIGN_OR_RETURN(const Location to, LocateForCreation(context, new_path, Follow::kNever));
  if (!from.is_entry()) return Code::kBusy;
  if (!to.is_entry()) return no_replace ? Code::kExists : Code::kBusy;
  RETURN_IF_ERROR(context.CheckWritable(from.dir.id));
  if (!from.inode || (exchange && !to.inode)) return Code::kNotFound;
  if (no_replace && to.inode) return Code::kExists;
  Status result = CheckRename(context, from, to, exchange);
  if (result.ok())
    result = context.vfs.Rename(context.caller, from.dir.id, from.name, to.dir.id, to.name, mode);
  if (result.code() == Code::kLoop) return {Code::kInvalid, "a directory cannot be moved below itself"};
  return context.FinishMutation(std::move(result));
}

}  // namespace curvefs::library
