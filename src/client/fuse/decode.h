// Decodes FUSE requests into plain values. Decoding has no side effects, checks all bounds, and does not
// trust the sender. String views in the result point into the message, which must outlive them.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "client/fuse/abi.h"
#include "client/vfs/vfs.h"
#include "common/base/ids.h"
#include "common/base/status.h"

namespace curvefs::fuse {

struct Lookup {
  std::string_view name;
};
struct Forget {
  uint64_t count = 0;
};
struct BatchForget {
  std::vector<std::pair<InodeId, uint64_t>> items;
};
struct GetAttr {
  bool by_handle = false;  // The request names an open file, as it does for read(2) and write(2).
  vfs::HandleId handle = 0;
  bool statx = false;  // The reply has the format of STATX, which includes the birth time.
};
struct SetAttributes {
  vfs::SetAttr change;
};
struct ReadLink {};
struct Symlink {
  std::string_view name, target;
};
struct MkNod {
  std::string_view name;
  uint32_t mode = 0, rdev = 0;
};
struct MkDir {
  std::string_view name;
  uint32_t mode = 0;
};
struct Unlink {
  std::string_view name;
};
struct RmDir {
  std::string_view name;
};
struct Rename {
  std::string_view name;
  InodeId new_parent;
  std::string_view new_name;
  meta::RenameKind mode = meta::RenameKind::kReplace;
};
struct Link {
  InodeId inode;
  std::string_view name;
};
struct Open {
  int flags = 0;
  bool kill_suid_gid = false;
};
struct Create {
  std::string_view name;
  uint32_t mode = 0;
  int flags = 0;
  bool exclusive = false;  // O_EXCL
  bool unnamed = false;    // O_TMPFILE
};
struct Read {
  vfs::HandleId handle = 0;
  uint64_t offset = 0;
  uint32_t size = 0;
  bool fills_pages = false;  // The data is for the page cache.
};
struct Write {
  vfs::HandleId handle = 0;
  uint64_t offset = 0;
  std::string_view data;
  vfs::Vfs::WriteFlags flags;
};
struct StatFs {};
struct Release {
  vfs::HandleId handle = 0;
};
struct Flush {
  vfs::HandleId handle = 0;
  uint64_t lock_owner = 0;
};
struct GetLock {
  meta::FileLock lock;
};
struct SetLock {
  vfs::HandleId handle = 0;
  meta::FileLock lock;
  bool wait = false;
};
struct Fsync {
  uint64_t handle = 0;
  bool data_only = false;
};
struct SetXattr {
  std::string_view name, value;
  bool create = false, replace = false;
  std::optional<bool> kill_sgid;  // Before Linux 5.13, the kernel leaves this decision to the mount.
};
struct GetXattr {
  std::string_view name;
  uint32_t size = 0;  // Zero requests only the value's length.
};
struct ListXattr {
  uint32_t size = 0;
};
struct RemoveXattr {
  std::string_view name;
};
struct Init {
  uint32_t major = 0, minor = 0, max_readahead = 0;
  uint64_t flags = 0;
};
struct OpenDir {};
struct ReadDir {
  uint64_t cookie = 0;
  uint32_t size = 0;
  bool plus = false;
  bool no_atime = false;        // O_NOATIME
  vfs::HandleId directory = 0;  // The handle. It is 0 on a connection that version 0.1.0 has set up.
};
struct ReleaseDir {
  vfs::HandleId handle = 0;
};
struct FsyncDir {
  uint64_t handle = 0;
};
struct Fallocate {
  uint32_t mode = 0;  // As in fallocate(2).
  uint64_t offset = 0, len = 0;
  vfs::HandleId handle = 0;
};
struct Seek {
  uint64_t offset = 0;
  bool data = false;
};
struct CopyFileRange {
  uint64_t offset = 0;
  InodeId to;
  uint64_t to_offset = 0, len = 0;
  bool wide = false;  // The reply has a 64-bit byte count.
  vfs::HandleId to_handle = 0;
};
struct ControlIoctl {
  vfs::HandleId handle = 0;
  std::string_view part;
};
struct GetFlags {
  bool fsxattr = false;  // The reply is an FsXattr instead of an int.
  uint32_t size = 0;     // The space for it in bytes.
};
struct SetFlags {
  uint32_t protection = 0;  // Bits of meta::kProtectionFlags.
};
// The kernel sends this only on a mount without default_permissions.
struct Access {
  uint32_t mask = 0;  // As in access(2).
};
struct SyncFs {};
struct Interrupt {
  uint64_t unique = 0;
};
struct Destroy {};
// An unsupported or invalid operation.
struct Refused {
  int error = 0;  // The errno to reply with.
};

using Operation =
    std::variant<Refused, Lookup, Forget, BatchForget, GetAttr, SetAttributes, ReadLink, Symlink, MkNod,
                 MkDir, Unlink, RmDir, Rename, Link, Open, Create, Read, Write, StatFs, Release, Flush, Fsync,
                 SetXattr, GetXattr, ListXattr, RemoveXattr, Init, OpenDir, ReadDir, ReleaseDir, FsyncDir,
                 Fallocate, Seek, CopyFileRange, SyncFs, Interrupt, Destroy, GetLock, SetLock, ControlIoctl,
                 GetFlags, SetFlags, Access>;

struct Request {
  uint32_t opcode = 0;
  uint64_t unique = 0;  // The request id, which the reply repeats.
  InodeId inode;        // The operand. For namespace operations, the parent directory.
  vfs::Caller caller;
  Operation operation;
  bool in_backlog = false;  // It may have been waiting since before this process began to serve.
};

// The request formats that INIT negotiated.
struct Dialect {
  bool setxattr_ext = false;       // FUSE_SETXATTR_EXT
  bool reports_privilege = false;  // FUSE_HANDLE_KILLPRIV_V2
  bool allows_idmap = false;       // FUSE_ALLOW_IDMAP
};

// Decodes one message. Returns kInvalid if it is malformed; `unique` and `opcode` are still set if the header
// was complete.
Status DecodeRequest(std::string_view message, Dialect dialect, Request* request);

template <typename... Ops>
bool IsOneOf(const Request& request) {
  return (std::holds_alternative<Ops>(request.operation) || ...);
}

}  // namespace curvefs::fuse
