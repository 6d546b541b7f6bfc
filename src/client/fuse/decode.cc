#include "client/fuse/decode.h"

#include <fcntl.h>
#include <sys/xattr.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>

#include "client/fuse/inode_flags.h"
#include "common/base/bytes.h"
#include "common/base/format.h"

namespace curvefs::fuse {
namespace {

// Consumes the arguments of a request from the front of its body.
class Body {
 public:
  explicit Body(std::string_view body) : reader_(body), body_(body) {}

  // Reads the first `size` bytes of a T and zeroes the rest.
  template <typename T>
  T Struct(size_t size = sizeof(T)) {
    T value{};
    std::string_view bytes = reader_.Bytes(size);
    if (!bytes.empty()) std::memcpy(&value, bytes.data(), bytes.size());
    return value;
  }
  // Reads a zero-terminated string. An empty one is an error, because the kernel never sends an empty name or
  // target.
  std::string_view String() {
    std::string_view rest = body_.substr(reader_.position());
    size_t n = rest.find('\0');
    if (n == 0 || n == rest.npos) {
      bad_ = true;
      return {};
    }
    reader_.Bytes(n + 1);
    return rest.substr(0, n);
  }
  std::string_view Bytes(size_t n) { return reader_.Bytes(n); }
  size_t remaining() const { return reader_.remaining(); }
  void Refuse() { bad_ = true; }
  bool ok() const { return reader_.ok() && !bad_; }

 private:
  ByteReader reader_;
  std::string_view body_;
  bool bad_ = false;
};

int OpenFlags(uint32_t flags) {
  return static_cast<int>(flags) & ~(O_CREAT | O_EXCL | O_NOCTTY);
}

Operation DecodeSetAttr(Body& body) {
  auto in = body.Struct<fuse_setattr_in>();
  static constexpr std::pair<uint32_t, uint32_t> kBits[] = {
      {FATTR_MODE, vfs::SetAttr::kMode},
      {FATTR_UID, vfs::SetAttr::kUid},
      {FATTR_GID, vfs::SetAttr::kGid},
      {FATTR_SIZE, vfs::SetAttr::kSize},
      {FATTR_ATIME, vfs::SetAttr::kAtime},
      {FATTR_MTIME, vfs::SetAttr::kMtime},
      {FATTR_CTIME, vfs::SetAttr::kCtime},
      {FATTR_ATIME_NOW, vfs::SetAttr::kAtimeNow},
      {FATTR_MTIME_NOW, vfs::SetAttr::kMtimeNow},
      {FATTR_KILL_SUIDGID, vfs::SetAttr::kKillSuidGid},
  };
  vfs::SetAttr change;
  for (auto [kernel, ours] : kBits)
    if (in.valid & kernel) change.what |= ours;
  // FATTR_ATIME_NOW comes with the kernel's current time. Use that value if the kernel also supplies the
  // mtime, so that touch(1) sets both to the same time.
  const bool kernel_mtime = (in.valid & FATTR_MTIME) != 0 && (in.valid & FATTR_MTIME_NOW) == 0;
  if (change.what & vfs::SetAttr::kAtimeNow)
    change.what &= ~uint32_t{kernel_mtime ? vfs::SetAttr::kAtimeNow : vfs::SetAttr::kAtime};
  if (change.what & vfs::SetAttr::kMtimeNow) change.what &= ~uint32_t{vfs::SetAttr::kMtime};
  change.mode = in.mode & 07777;
  change.uid = in.uid;
  change.gid = in.gid;
  change.size = in.size;
  change.atime = Timestamp::From(static_cast<int64_t>(in.atime), in.atimensec);
  change.mtime = Timestamp::From(static_cast<int64_t>(in.mtime), in.mtimensec);
  change.ctime = Timestamp::From(static_cast<int64_t>(in.ctime), in.ctimensec);
  change.by_handle = (in.valid & FATTR_FH) != 0;
  if (change.by_handle) change.handle = in.fh;
  return SetAttributes{change};
}

Operation DecodeRename(Body& body, uint64_t new_parent, uint32_t flags) {
  Rename op;
  op.new_parent = InodeId(new_parent);
  op.name = body.String();
  op.new_name = body.String();
  const Result<meta::RenameKind> kind = vfs::ParseRenameFlags(flags);
  if (!kind) return Refused{EINVAL};
  op.mode = *kind;
  return op;
}

Operation DecodeWrite(Body& body) {
  auto in = body.Struct<fuse_write_in>();
  Write op{.handle = in.fh, .offset = in.offset, .data = body.Bytes(in.size)};
  bool cached = in.write_flags & FUSE_WRITE_CACHE;
  op.flags.from_page_cache = cached;
  op.flags.direct = in.write_flags & FUSE_WRITE_LOCKOWNER;  // Only direct I/O names the lock owner.
  // O_SYNC includes O_DSYNC. Writeback is followed by an FSYNC if one is needed.
  op.flags.sync = !cached && (in.flags & O_DSYNC);
  op.flags.kill_suid_gid = in.write_flags & FUSE_WRITE_KILL_SUIDGID;
  // With a single mount, O_APPEND must be ignored. The kernel knows the length and holds the inode lock, and
  // it sends the parts of a large write concurrently, each with its offset. Appending each part on arrival
  // would reorder them.
  op.flags.append = false;
  op.flags.at_end = !cached && (in.flags & O_APPEND);
  return op;
}

Operation DecodeSetXattr(Body& body, Dialect dialect) {
  auto in =
      body.Struct<fuse_setxattr_in>(dialect.setxattr_ext ? sizeof(fuse_setxattr_in) : kSetxattrInV1Size);
  SetXattr op;
  op.name = body.String();
  op.value = body.Bytes(in.size);
  op.create = in.flags & XATTR_CREATE;
  op.replace = in.flags & XATTR_REPLACE;
  if (dialect.setxattr_ext) op.kill_sgid = (in.setxattr_flags & FUSE_SETXATTR_ACL_KILL_SGID) != 0;
  return op;
}

Operation DecodeBatchForget(Body& body) {
  auto in = body.Struct<fuse_batch_forget_in>();
  BatchForget op;
  if (in.count > body.remaining() / sizeof(fuse_forget_one)) {
    body.Refuse();
    return op;
  }
  op.items.reserve(in.count);
  for (uint32_t i = 0; i < in.count; ++i) {
    auto one = body.Struct<fuse_forget_one>();
    op.items.emplace_back(InodeId(one.nodeid), one.nlookup);
  }
  return op;
}

Operation DecodeInit(Body& body) {
  auto in = body.Struct<fuse_init_in>(body.remaining() >= sizeof(fuse_init_in) ? sizeof(fuse_init_in)
                                                                               : kInitInV1Size);
  Init op{.major = in.major, .minor = in.minor, .max_readahead = in.max_readahead, .flags = in.flags};
  if (in.flags & FUSE_INIT_EXT) op.flags |= uint64_t{in.flags2} << 32;
  return op;
}

Operation DecodeSeek(Body& body) {
  auto in = body.Struct<fuse_lseek_in>();
  if (in.whence != SEEK_DATA && in.whence != SEEK_HOLE) return Refused{EINVAL};
  return Seek{in.offset, in.whence == SEEK_DATA};
}

Operation DecodeLock(Body& body, uint32_t opcode) {
  auto in = body.Struct<fuse_lk_in>();
  meta::FileLock lock{.owner = in.owner, .begin = in.lk.start, .last = in.lk.end, .pid = in.lk.pid};
  lock.kind = (in.lk_flags & FUSE_LK_FLOCK) != 0 ? meta::LockKind::kWhole : meta::LockKind::kRange;
  switch (in.lk.type) {
    case F_RDLCK:
      lock.type = meta::LockType::kRead;
      break;
    case F_WRLCK:
      lock.type = meta::LockType::kWrite;
      break;
    case F_UNLCK:
      lock.type = meta::LockType::kUnlock;
      break;
    default:
      return Refused{EINVAL};
  }
  if (lock.last < lock.begin) return Refused{EINVAL};
  if (opcode == FUSE_GETLK) return GetLock{lock};
  return SetLock{in.fh, lock, opcode == FUSE_SETLKW};
}

Operation DecodeSetFlags(uint32_t flags, FlagBits bits) {
  if ((flags & ~(bits.immutable | bits.append_only)) != 0) return Refused{EOPNOTSUPP};
  SetFlags op;
  if (flags & bits.immutable) op.protection |= meta::kImmutable;
  if (flags & bits.append_only) op.protection |= meta::kAppendOnly;
  return op;
}

Operation DecodeIoctl(Body& body) {
  auto in = body.Struct<fuse_ioctl_in>();
  switch (in.cmd) {
    case static_cast<uint32_t>(vfs::kControlIoctl): {
      const uint32_t bytes = body.Struct<uint32_t>();
      return ControlIoctl{in.fh, body.Bytes(bytes)};
    }
    case kGetFlagsIoctl:
    case kGetFsXattrIoctl:
      return GetFlags{in.cmd == kGetFsXattrIoctl, in.out_size};
    case kSetFlagsIoctl:
      return DecodeSetFlags(body.Struct<uint32_t>(), kFlagBits);
    case kSetFsXattrIoctl: {
      const auto attr = body.Struct<FsXattr>();
      if (attr.extent_size != 0 || attr.project != 0 || attr.cow_extent_size != 0) return Refused{EOPNOTSUPP};
      return DecodeSetFlags(attr.xflags, kFsXattrBits);
    }
    default:
      return Refused{ENOTTY};  // Not ENOSYS, which the kernel would pass to the application.
  }
}

// Decodes the operations that create an inode, which also carry the caller's umask.
Operation DecodeCreation(Body& body, uint32_t opcode, vfs::Caller* caller) {
  switch (opcode) {
    case FUSE_MKNOD: {
      auto in = body.Struct<fuse_mknod_in>();
      caller->umask = in.umask;
      return MkNod{body.String(), in.mode, in.rdev};
    }
    case FUSE_MKDIR: {
      auto in = body.Struct<fuse_mkdir_in>();
      caller->umask = in.umask;
      return MkDir{body.String(), in.mode};
    }
    default: {  // FUSE_CREATE, FUSE_TMPFILE
      auto in = body.Struct<fuse_create_in>();
      caller->umask = in.umask;
      Create op{.mode = in.mode,
                .flags = OpenFlags(in.flags),
                .exclusive = (in.flags & O_EXCL) != 0,
                .unnamed = opcode == FUSE_TMPFILE};
      if (op.unnamed)
        op.flags &= ~O_TMPFILE;  // The name in the request is meaningless.
      else
        op.name = body.String();
      return op;
    }
  }
}

Operation DecodeOperation(Body& body, uint32_t opcode, Dialect dialect, vfs::Caller* caller) {
  switch (opcode) {
    case FUSE_LOOKUP:
      return Lookup{body.String()};
    case FUSE_FORGET:
      return Forget{body.Struct<fuse_forget_in>().nlookup};
    case FUSE_BATCH_FORGET:
      return DecodeBatchForget(body);
    case FUSE_GETATTR: {
      auto in = body.Struct<fuse_getattr_in>();
      return GetAttr{(in.getattr_flags & FUSE_GETATTR_FH) != 0, in.fh};
    }
    case kStatx: {
      auto in = body.Struct<StatxIn>();
      return GetAttr{(in.getattr_flags & FUSE_GETATTR_FH) != 0, in.fh, /*statx=*/true};
    }
    case FUSE_ACCESS:
      return Access{body.Struct<fuse_access_in>().mask & (R_OK | W_OK | X_OK)};
    case FUSE_SETATTR:
      return DecodeSetAttr(body);
    case FUSE_READLINK:
      return ReadLink{};
    case FUSE_SYMLINK: {
      std::string_view name = body.String();
      return Symlink{name, body.String()};
    }
    case FUSE_MKNOD:
    case FUSE_MKDIR:
    case FUSE_CREATE:
    case FUSE_TMPFILE:
      return DecodeCreation(body, opcode, caller);
    case FUSE_UNLINK:
      return Unlink{body.String()};
    case FUSE_RMDIR:
      return RmDir{body.String()};
    case FUSE_RENAME:
      return DecodeRename(body, body.Struct<fuse_rename_in>().newdir, 0);
    case FUSE_RENAME2: {
      auto in = body.Struct<fuse_rename2_in>();
      return DecodeRename(body, in.newdir, in.flags);
    }
    case FUSE_LINK: {
      InodeId inode(body.Struct<fuse_link_in>().oldnodeid);
      return Link{inode, body.String()};
    }
    case FUSE_OPEN: {
      auto in = body.Struct<fuse_open_in>();
      return Open{OpenFlags(in.flags), (in.open_flags & FUSE_OPEN_KILL_SUIDGID) != 0};
    }
    case FUSE_READ: {
      auto in = body.Struct<fuse_read_in>();
      return Read{in.fh, in.offset, in.size, /*fills_pages=*/(in.read_flags & FUSE_READ_LOCKOWNER) == 0};
    }
    case FUSE_WRITE:
      return DecodeWrite(body);
    case FUSE_STATFS:
      return StatFs{};
    case FUSE_RELEASE:
      return Release{body.Struct<fuse_release_in>().fh};
    case FUSE_FLUSH: {
      auto in = body.Struct<fuse_flush_in>();
      return Flush{in.fh, in.lock_owner};
    }
    case FUSE_FSYNC: {
      auto in = body.Struct<fuse_fsync_in>();
      return Fsync{in.fh, (in.fsync_flags & FUSE_FSYNC_FDATASYNC) != 0};
    }
    case FUSE_SETXATTR:
      return DecodeSetXattr(body, dialect);
    case FUSE_GETXATTR: {
      uint32_t size = body.Struct<fuse_getxattr_in>().size;
      return GetXattr{body.String(), size};
    }
    case FUSE_LISTXATTR:
      return ListXattr{body.Struct<fuse_getxattr_in>().size};
    case FUSE_REMOVEXATTR:
      return RemoveXattr{body.String()};
    case FUSE_INIT:
      return DecodeInit(body);
    case FUSE_OPENDIR:
      return OpenDir{};
    case FUSE_READDIR:
    case FUSE_READDIRPLUS: {
      auto in = body.Struct<fuse_read_in>();
      return ReadDir{in.offset, in.size, opcode == FUSE_READDIRPLUS, (in.flags & O_NOATIME) != 0, in.fh};
    }
    case FUSE_RELEASEDIR:
      return ReleaseDir{body.Struct<fuse_release_in>().fh};
    case FUSE_FSYNCDIR:
      return FsyncDir{body.Struct<fuse_fsync_in>().fh};
    case FUSE_FALLOCATE: {
      auto in = body.Struct<fuse_fallocate_in>();
      return Fallocate{in.mode, in.offset, in.length, in.fh};
    }
    case FUSE_LSEEK:
      return DecodeSeek(body);
    case FUSE_COPY_FILE_RANGE:
    case kCopyFileRange64: {
      auto in = body.Struct<fuse_copy_file_range_in>();
      if (in.flags != 0) return Refused{EINVAL};
      return CopyFileRange{in.off_in, InodeId(in.nodeid_out),     in.off_out,
                           in.len,    opcode == kCopyFileRange64, in.fh_out};
    }
    case FUSE_SYNCFS:
      return SyncFs{};
    case FUSE_GETLK:
    case FUSE_SETLK:
    case FUSE_SETLKW:
      return DecodeLock(body, opcode);
    case FUSE_INTERRUPT:
      return Interrupt{body.Struct<fuse_interrupt_in>().unique};
    case FUSE_DESTROY:
      return Destroy{};
    case FUSE_IOCTL:
      return DecodeIoctl(body);
    // After ENOSYS, the kernel stops sending the operation and uses its default: it polls files as always
    // ready, and rejects FIBMAP.
    default:
      return Refused{ENOSYS};
  }
}

}  // namespace

Status DecodeRequest(std::string_view message, Dialect dialect, Request* request) {
  fuse_in_header header;
  if (message.size() < sizeof header) return {Code::kInvalid, "FUSE request is shorter than its header"};
  std::memcpy(&header, message.data(), sizeof header);
  request->opcode = header.opcode;
  request->unique = header.unique;
  request->inode = InodeId(header.nodeid);
  request->caller = {
      .uid = header.uid, .gid = header.gid, .pid = header.pid, .may_be_mapped = dialect.allows_idmap};
  if (header.len != message.size())
    return {Code::kInvalid,
            fmt::format("FUSE request has {} bytes, but its header declares {}", message.size(), header.len)};
  Body body(message.substr(sizeof header));
  request->operation = DecodeOperation(body, header.opcode, dialect, &request->caller);
  if (!body.ok()) {
    request->operation = Refused{EINVAL};
    return {Code::kInvalid, fmt::format("malformed FUSE request with opcode {}", header.opcode)};
  }
  // Before Linux 5.11, the kernel clears set-id bits itself, but misses direct writes and O_TRUNC.
  if (!dialect.reports_privilege && header.uid != 0) {
    if (auto* write = std::get_if<Write>(&request->operation))
      write->flags.kill_suid_gid = !write->flags.from_page_cache;
    if (auto* open = std::get_if<Open>(&request->operation))
      open->kill_suid_gid = (open->flags & O_TRUNC) != 0;
  }
  return {};
}

}  // namespace curvefs::fuse
