#include "client/library/attributes.h"

#include <sys/xattr.h>

#include "common/base/inode_number.h"

namespace curvefs::library {
namespace {

using vfs::SetAttr;

constexpr int64_t kStatBlockBytes = 4096;

timespec ToTimespec(Timestamp time) {
  return {.tv_sec = time.sec(), .tv_nsec = time.nsec()};
}

Status SetAttributes(Context& context, const meta::Inode& inode, SetAttr change) {
  RETURN_IF_ERROR(context.CheckWritable(inode.id));
  ASSIGN_OR_RETURN(const meta::Acl acl, context.AclOf(inode));
  ASSIGN_OR_RETURN(change, vfs::CheckSetAttr(context.user, inode, acl, change));
  RETURN_IF_ERROR(vfs::CheckSquashedSetAttr(context.file_system.squash(), inode, change));
  const MutexLock lock(context.InodeMutex(inode.id));
  return context.FinishMutation(context.vfs.SetAttributes(context.caller, inode.id, change));
}

Status AddTime(const timespec* time, uint32_t given_bit, uint32_t now_bit, uint32_t* what, Timestamp* out) {
  if (time == nullptr || time->tv_nsec == UTIME_NOW) {
    *what |= now_bit;
  } else if (time->tv_nsec != UTIME_OMIT) {
    if (time->tv_nsec < 0 || time->tv_nsec >= 1'000'000'000)
      return {Code::kInvalid, "tv_nsec is out of range"};
    *what |= given_bit;
    *out = Timestamp::From(time->tv_sec, time->tv_nsec);
  }
  return {};
}

bool IsAclName(std::string_view name) {
  return name == meta::kAclAccess || name == meta::kAclDefault;
}

Status CheckXattr(Context& context, const meta::Inode& inode, std::string_view name, vfs::Permission wanted) {
  if (name.empty() || name.size() > kMaxXattrName)
    return {Code::kBufferTooSmall, "the name of an attribute must have 1 to 255 bytes"};
  if (wanted == vfs::kMayWrite) RETURN_IF_ERROR(context.CheckWritable(inode.id));
  if (IsAclName(name) && inode.is_symlink()) return Code::kNotSupported;
  ASSIGN_OR_RETURN(const meta::Acl acl, context.AclOf(inode));
  return vfs::CheckXattrAccess(context.user, inode, acl, name, wanted);
}

}  // namespace

struct stat ToStat(const meta::Inode& inode) {
  struct stat st{};
  st.st_ino = InodeNumberOf(inode.id);
  st.st_mode = inode.mode;
  st.st_nlink = inode.nlink;
  st.st_uid = inode.uid;
  st.st_gid = inode.gid;
  st.st_rdev = inode.rdev;
  st.st_size = inode.is_dir()       ? kStatBlockBytes
               : inode.is_symlink() ? std::ssize(inode.symlink)
                                    : static_cast<off_t>(inode.length);
  st.st_blksize = kStatBlockBytes;
  st.st_blocks = ((inode.is_dir() ? kStatBlockBytes : static_cast<int64_t>(inode.bytes)) + 511) / 512;
  st.st_atim = ToTimespec(inode.atime);
  st.st_mtim = ToTimespec(inode.mtime);
  st.st_ctim = ToTimespec(inode.ctime);
  return st;
}

Result<struct statvfs> GetStatVfs(Context& context, const meta::Inode& inode) {
  ASSIGN_OR_RETURN(const vfs::StatFs space, context.vfs.GetStatFs(inode.id));
  struct statvfs out{};
  out.f_bsize = out.f_frsize = kStatBlockBytes;
  out.f_blocks = space.total_bytes / kStatBlockBytes;
  out.f_bfree = out.f_bavail = space.free_bytes / kStatBlockBytes;
  out.f_files = space.total_inodes;
  out.f_ffree = out.f_favail = space.free_inodes;
  out.f_namemax = kMaxName;
  if (context.file_system.read_only()) out.f_flag = ST_RDONLY;
  return out;
}

Status ChangeMode(Context& context, const meta::Inode& inode, uint32_t mode) {
  RETURN_IF_ERROR(context.CheckWritable(inode.id));
  // vfs::CheckSetAttr would let a writer clear set-id bits, because old kernels do that on its behalf.
  if (!context.user.ActsAsOwnerOf(inode)) return Code::kNotPermitted;
  return SetAttributes(context, inode, {.what = SetAttr::kMode, .mode = mode & 07777});
}

Status ChangeOwner(Context& context, const meta::Inode& inode, uint32_t uid, uint32_t gid) {
  SetAttr change{.uid = uid == UINT32_MAX ? inode.uid : uid, .gid = gid};
  if (uid != UINT32_MAX) change.what |= SetAttr::kUid;
  if (gid != UINT32_MAX) change.what |= SetAttr::kGid;
  // Even a call that changes neither id clears the set-id bits, and only the owner may do that.
  const bool retains_setgid =
      (inode.mode & S_IXGRP) == 0 && (context.user.is_root() || context.user.IsMemberOf(inode.gid));
  if (change.what == 0 && !inode.is_dir() && (inode.mode & (S_ISUID | (retains_setgid ? 0 : S_ISGID))) != 0)
    change.what = SetAttr::kUid;
  return SetAttributes(context, inode, change);
}

Status ChangeTimes(Context& context, const meta::Inode& inode, const timespec* times) {
  SetAttr change;
  RETURN_IF_ERROR(AddTime(times, SetAttr::kAtime, SetAttr::kAtimeNow, &change.what, &change.atime));
  RETURN_IF_ERROR(AddTime(times != nullptr ? times + 1 : nullptr, SetAttr::kMtime, SetAttr::kMtimeNow,
                          &change.what, &change.mtime));
  return change.what == 0 ? Status() : SetAttributes(context, inode, change);
}

Status Truncate(Context& context, const meta::Inode& inode, int64_t length, vfs::HandleId handle) {
  if (length < 0) return {Code::kInvalid, "the length is negative"};
  if (!inode.is_file()) return inode.is_dir() ? Code::kIsDirectory : Code::kInvalid;
  return SetAttributes(context, inode,
                       {.what = SetAttr::kSize,
                        .size = static_cast<uint64_t>(length),
                        .by_handle = handle != 0,
                        .handle = handle});
}

Result<std::string> GetXattr(Context& context, const meta::Inode& inode, std::string_view name) {
  RETURN_IF_ERROR(CheckXattr(context, inode, name, vfs::kMayRead));
  return context.vfs.GetXattr(inode.id, name);
}

Status SetXattr(Context& context, const meta::Inode& inode, std::string_view name, std::string_view value,
                int flags) {
  if ((flags & ~(XATTR_CREATE | XATTR_REPLACE)) != 0) return {Code::kInvalid, "a flag is unknown"};
  if (value.size() > kMaxXattrValue) return Code::kTooBig;
  // An ACL without entries consists of a version number. Setting one removes the ACL.
  if (IsAclName(name) && (value.empty() || value.size() == sizeof(uint32_t)))
    return RemoveXattr(context, inode, name);
  if (name == meta::kAclDefault && !inode.is_dir() && !inode.is_symlink()) return Code::kAccessDenied;
  RETURN_IF_ERROR(CheckXattr(context, inode, name, vfs::kMayWrite));
  const bool kill_sgid = !context.user.is_root() && !context.user.IsMemberOf(inode.gid);
  const MutexLock lock(context.InodeMutex(inode.id));
  return context.FinishMutation(context.vfs.SetXattr(context.caller, inode.id, name, value,
                                                     (flags & XATTR_CREATE) != 0,
                                                     (flags & XATTR_REPLACE) != 0, kill_sgid));
}

Status RemoveXattr(Context& context, const meta::Inode& inode, std::string_view name) {
  if (name == meta::kAclDefault && !inode.is_dir() && !inode.is_symlink()) return {};
  RETURN_IF_ERROR(CheckXattr(context, inode, name, vfs::kMayWrite));
  return context.FinishMutation(context.vfs.RemoveXattr(context.caller, inode.id, name));
}

}  // namespace curvefs::library
