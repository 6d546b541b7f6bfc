#include "meta/model/ops/attributes.h"

#include "meta/model/acl.h"
#include "meta/model/ops/file_data.h"
#include "meta/model/ops/protection.h"

namespace curvefs::meta {
namespace {

// The number of records that one truncation may remove. A larger truncation takes several transactions.
// Each must take far less than an election timeout, or the leader is deposed before it can commit.
constexpr uint32_t kMaxTruncatedRecords = 5'000;

Status SetSize(Txn& txn, Inode* inode, uint64_t size) {
  if (inode->is_dir()) return Code::kIsDirectory;
  if (!inode->is_file()) return Code::kInvalid;
  if (size > txn.fs().max_file_size()) return Code::kFileTooBig;
  if (size < inode->length) {
    ASSIGN_OR_RETURN(bool all, TruncateRecords(txn, inode, size, kMaxTruncatedRecords));
    static_cast<void>(all);  // The caller sees from inode->length whether it must repeat the call.
  } else {
    inode->length = size;
  }
  inode->mtime = txn.now();
  ++inode->version;
  return Status();
}

// On an inode with an access ACL, chmod also updates the entries that correspond to the mode.
Status SetMode(Txn& txn, Inode* inode, uint32_t mode) {
  inode->mode = (inode->mode & S_IFMT) | (mode & 07777);
  if ((inode->flags & kHasAccessAcl) == 0) return Status();
  std::string key = XattrKey(txn.fs().fs, inode->id, kAclAccess), value;
  RETURN_IF_ERROR(txn.view().Get(key, &value));
  ASSIGN_OR_RETURN(Acl acl, ParseAcl(value));
  ApplyMode(&acl, mode);
  txn.Set(key, FormatAcl(acl));
  return Status();
}

Status CheckXattrRequest(const SetXattrOp& request) {
  if (request.name.empty() || request.name.size() > kMaxXattrName)
    return Code::kBufferTooSmall;  // ERANGE, as in Linux.
  if (request.name.view().contains('\0')) return Code::kInvalid;
  if (request.value.size() > kMaxXattrValue) return Code::kTooBig;
  return Status();
}

// Updates the inode for a new ACL. Clears `*store` for an access ACL that the mode bits can express.
Status ApplyAcl(Inode* inode, const SetXattrOp& request, bool* store) {
  ASSIGN_OR_RETURN(Acl acl, ParseAcl(request.value));
  if (request.name.view() == kAclDefault) {
    if (!inode->is_dir()) return Code::kAccessDenied;
    inode->flags |= kHasDefaultAcl;
    return Status();
  }
  inode->mode = (inode->mode & ~uint32_t{0777}) | ModeOf(acl);
  if (request.kill_sgid) inode->mode &= ~uint32_t{S_ISGID};
  *store = !IsMinimal(acl);
  inode->flags = *store ? inode->flags | kHasAccessAcl : inode->flags & ~uint32_t{kHasAccessAcl};
  return Status();
}

}  // namespace

void DropPrivileges(Txn& txn, Inode* inode, bool group_member) {
  if (inode->is_dir()) return;
  inode->mode &= ~uint32_t{S_ISUID};
  if ((inode->mode & S_IXGRP) != 0 || !group_member) inode->mode &= ~uint32_t{S_ISGID};
  if ((inode->flags & kHasXattrs) != 0) {
    std::string key = XattrKey(txn.fs().fs, inode->id, "security.capability"), value;
    if (txn.view().Get(key, &value).ok()) txn.Del(key);
  }
}

Status CheckProtection(const Inode& inode, const SetAttrOp& request) {
  if (request.mode || request.uid || request.gid || request.size) return CheckUnprotected(inode);
  for (const auto& time : {request.atime, request.mtime}) {
    if (time && time != request.ctime) return CheckUnprotected(inode);
  }
  const bool only_flags = request.protection && !request.atime && !request.mtime && !request.kill_suid_gid;
  return only_flags ? Status() : CheckNotImmutable(inode);
}

Result<Inode> SetAttributes(Txn& txn, const SetAttrOp& request) {
  ASSIGN_OR_RETURN(Inode inode, txn.GetInode(request.inode));
  if (request.touch_atime) {
    if (request.atime) inode.atime = *request.atime;
    txn.PutInode(inode);
    return inode;
  }
  RETURN_IF_ERROR(CheckProtection(inode, request));
  if (request.protection) {
    if ((*request.protection & ~kProtectionFlags) != 0 || (!inode.is_file() && !inode.is_dir()))
      return Fail(Code::kInvalid);
    if (inode.nlink == 0) return Fail(Code::kNotFound);
    inode.flags = (inode.flags & ~kProtectionFlags) | *request.protection;
  }
  if (request.uid || request.gid) {
    if (request.uid == UINT32_MAX || request.gid == UINT32_MAX) return Fail(Code::kInvalid);
    if (request.uid) inode.uid = *request.uid;
    if (request.gid) inode.gid = *request.gid;
    DropPrivileges(txn, &inode, request.caller_in_group);
  }
  if (request.mode) RETURN_IF_ERROR(SetMode(txn, &inode, *request.mode));
  if (request.size) RETURN_IF_ERROR(SetSize(txn, &inode, *request.size));
  if (request.kill_suid_gid) DropPrivileges(txn, &inode, /*group_member=*/true);
  if (request.atime) inode.atime = *request.atime;
  if (request.mtime) inode.mtime = *request.mtime;
  inode.ctime = request.ctime.value_or(txn.now());
  txn.PutInode(inode);
  return inode;
}

Status RaiseAccessTime(Txn& txn, InodeId id, Timestamp time) {
  Result<Inode> inode = txn.GetInode(id);
  if (!inode) return inode.error().code() == Code::kNotFound ? Status() : inode.error();
  if (inode->atime >= time) return {};
  inode->atime = time;
  txn.PutInode(*inode);
  return {};
}

Result<Inode> SetXattr(Txn& txn, const SetXattrOp& request) {
  RETURN_IF_ERROR(CheckXattrRequest(request));
  ASSIGN_OR_RETURN(Inode inode, txn.GetInode(request.inode));
  RETURN_IF_ERROR(CheckUnprotected(inode));
  bool store = true;
  if (request.name.view() == kAclAccess || request.name.view() == kAclDefault)
    RETURN_IF_ERROR(ApplyAcl(&inode, request, &store));
  std::string key = XattrKey(txn.fs().fs, inode.id, request.name), old;
  Status found = txn.view().Get(key, &old);
  if (!found.ok() && found.code() != Code::kNotFound) return Fail(found);
  if (request.create && found.ok()) return Fail(Code::kExists);
  if (request.replace && !found.ok()) return Fail(Code::kNoAttribute);
  if (!found.ok() && store) {
    ASSIGN_OR_RETURN(std::string names, ListXattrs(txn, inode.id));
    if (names.size() + request.name.size() + 1 > kMaxXattrList) {
      return Fail(Code::kNoSpace, "too many extended attributes on one file");
    }
  }
  if (store) {
    txn.Set(key, std::string(request.value));
    inode.flags |= kHasXattrs;
  } else if (found.ok()) {
    txn.Del(key);
  }
  inode.ctime = txn.now();
  txn.PutInode(inode);
  return inode;
}

Result<Inode> RemoveXattr(Txn& txn, InodeId id, std::string_view name) {
  ASSIGN_OR_RETURN(Inode inode, txn.GetInode(id));
  // Every write removes the capabilities of a file, and so does an append.
  RETURN_IF_ERROR(name == "security.capability" ? CheckNotImmutable(inode) : CheckUnprotected(inode));
  std::string key = XattrKey(txn.fs().fs, id, name), old;
  Status found = txn.view().Get(key, &old);
  if (found.code() == Code::kNotFound && (name == kAclDefault || name == kAclAccess))
    return inode;  // Removing a missing ACL succeeds, as on local file systems.
  if (found.code() == Code::kNotFound) return Fail(Code::kNoAttribute);
  RETURN_IF_ERROR(found);
  txn.Del(key);
  if (name == kAclDefault) inode.flags &= ~uint32_t{kHasDefaultAcl};
  if (name == kAclAccess)
    inode.flags &= ~uint32_t{kHasAccessAcl};  // The mode is unchanged, as on local file systems.
  inode.ctime = txn.now();
  txn.PutInode(inode);
  return inode;
}

Result<std::string> GetXattr(const Reader& reader, InodeId id, std::string_view name) {
  ASSIGN_OR_RETURN(Inode inode, reader.GetInode(id));
  if ((inode.flags & kHasXattrs) == 0) return Fail(Code::kNoAttribute);
  std::string value;
  Status s = reader.view().Get(XattrKey(reader.fs().fs, id, name), &value);
  if (s.code() == Code::kNotFound) return Fail(Code::kNoAttribute);
  RETURN_IF_ERROR(s);
  return value;
}

Result<std::string> ListXattrs(const Reader& reader, InodeId id) {
  ASSIGN_OR_RETURN(Inode inode, reader.GetInode(id));
  std::string names;
  if ((inode.flags & kHasXattrs) == 0) return names;
  std::string begin = InodePrefix(reader.fs().fs, KeyKind::kXattr, id);
  RETURN_IF_ERROR(reader.view().ScanPrefix(begin, [&](std::string_view key, std::string_view) {
    names.append(key.substr(kInodePrefix));
    names.push_back('\0');
    return true;
  }));
  return names;
}

}  // namespace curvefs::meta
