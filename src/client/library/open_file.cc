#include "client/library/open_file.h"

#include <sys/file.h>
#include <unistd.h>

#include <algorithm>

#include "client/library/attributes.h"
#include "client/library/names.h"
#include "client/library/path_resolver.h"

namespace curvefs::library {
namespace {

using FilePtr = std::shared_ptr<OpenFile>;

// The Vfs gets requests of the same size as from the kernel. Its memory limits and its read-ahead rely on
// that.
constexpr size_t kMaxRequestBytes = 1 << 20;
constexpr int kVfsFlags = O_ACCMODE | O_APPEND | O_TRUNC | O_SYNC | O_DSYNC | O_NOATIME;
constexpr int kKnownFlags = kVfsFlags | O_CREAT | O_EXCL | O_DIRECTORY | O_NOFOLLOW | O_TMPFILE | O_CLOEXEC |
                            O_DIRECT | O_NOCTTY | O_NONBLOCK;

bool IsTmpFile(int flags) {
  return (flags & O_TMPFILE) == O_TMPFILE;
}

bool IsExclusive(int flags) {
  return (flags & (O_CREAT | O_EXCL)) == (O_CREAT | O_EXCL);
}

Status CheckRange(int64_t offset, uint64_t size) {
  if (offset >= 0 && size <= static_cast<uint64_t>(INT64_MAX - offset)) return {};
  return {Code::kInvalid, "the offset or the size is out of range"};
}

// With an empty name, creates a file as O_TMPFILE does.
Result<FilePtr> CreateFile(Context& context, const meta::Inode& dir, std::string_view name, int flags,
                           uint32_t mode) {
  ASSIGN_OR_RETURN(mode, CheckCreate(context, dir, mode & 07777));
  ASSIGN_OR_RETURN(
      const vfs::Vfs::Created created,
      name.empty() ? context.vfs.TmpFile(context.caller, dir.id, mode, flags & kVfsFlags)
                   : context.vfs.Create(context.caller, dir.id, name, mode, flags & (kVfsFlags | O_EXCL)));
  const InodeId id = created.entry.inode.id;
  auto file = std::make_shared<OpenFile>(context, id, /*is_dir=*/false, created.opened.handle, flags);
  context.vfs.Forget(id, 1);
  RETURN_IF_ERROR(context.FinishMutation(Status()));
  return file;
}

Result<FilePtr> OpenInode(Context& context, InodeId id, bool is_dir, int flags) {
  ASSIGN_OR_RETURN(const vfs::Opened opened,
                   is_dir ? context.vfs.OpenDir(id)
                          : context.vfs.Open(context.caller, id, flags & kVfsFlags, !context.user.is_root()));
  return std::make_shared<OpenFile>(context, id, is_dir, opened.handle, flags);
}

// Returns whether O_CREAT must not open the file, because another user has put it in a sticky directory.
bool IsProtectedFile(const Context& context, const meta::Inode& dir, const meta::Inode& file) {
  const int level = file.is_file() ? context.protections.regular : 1;
  if (level == 0 || (dir.mode & S_ISVTX) == 0 || file.uid == dir.uid || file.uid == context.user.uid)
    return false;
  return (dir.mode & S_IWOTH) != 0 || (level >= 2 && (dir.mode & S_IWGRP) != 0);
}

Status CheckOpenExisting(Context& context, const Location& at, int flags) {
  const meta::Inode& inode = *at.inode;
  if (IsExclusive(flags)) return Code::kExists;
  if ((flags & O_CREAT) != 0) {
    if (inode.is_dir()) return Code::kIsDirectory;
    if (IsProtectedFile(context, at.dir, inode)) return Code::kAccessDenied;
  }
  if (((flags & O_DIRECTORY) != 0 || at.trailing_slash) && !inode.is_dir()) return Code::kNotDirectory;
  if (inode.is_symlink()) return Code::kLoop;
  if ((flags & (O_ACCMODE | O_TRUNC)) != O_RDONLY) {
    if (inode.is_dir()) return Code::kIsDirectory;
    RETURN_IF_ERROR(context.CheckWritable(inode.id));
  }
  ASSIGN_OR_RETURN(const meta::Acl acl, context.AclOf(inode));
  RETURN_IF_ERROR(vfs::CheckOpen(context.user, inode, acl, flags));
  if (inode.is_file() || inode.is_dir()) return {};
  return {Code::kNoSuchExtent, "devices, FIFOs and sockets can be opened only through a mount"};
}

Result<FilePtr> OpenExisting(Context& context, const Location& at, int flags) {
  RETURN_IF_ERROR(CheckOpenExisting(context, at, flags));
  const auto open = [&] { return OpenInode(context, at.inode->id, at.inode->is_dir(), flags); };
  const auto open_and_truncate = [&] {
    const MutexLock lock(context.InodeMutex(at.inode->id));
    return open();
  };
  ASSIGN_OR_RETURN(FilePtr file, (flags & O_TRUNC) != 0 ? open_and_truncate() : open());
  // If the file lost its last name before the handle existed, its data may already have been purged.
  ASSIGN_OR_RETURN(const meta::Inode now, file->GetAttributes());
  if (now.nlink == 0) return Fail(Code::kStale);
  if ((flags & O_TRUNC) != 0) RETURN_IF_ERROR(context.FinishMutation(Status()));
  return file;
}

Result<meta::LockType> LockTypeOf(int value, int read, int write, int unlock) {
  if (value == read) return meta::LockType::kRead;
  if (value == write) return meta::LockType::kWrite;
  if (value == unlock) return meta::LockType::kUnlock;
  return Fail(Code::kInvalid, "the lock type is unknown");
}

}  // namespace

Result<FilePtr> OpenFile::Open(Context& context, std::string_view path, int flags, uint32_t mode) {
  const bool create = (flags & O_CREAT) != 0;
  if ((flags & ~kKnownFlags) != 0 || (flags & O_ACCMODE) == O_ACCMODE ||
      (create && (flags & O_DIRECTORY) != 0) || (IsTmpFile(flags) && (flags & O_ACCMODE) == O_RDONLY))
    return Fail(Code::kInvalid, "the combination of open flags is invalid or unsupported");
  const bool no_follow = (flags & O_NOFOLLOW) != 0 || IsExclusive(flags);
  const Follow follow = create ? (no_follow ? Follow::kNever : Follow::kWithoutSlash)
                               : (no_follow ? Follow::kBeforeSlash : Follow::kAlways);
  if (IsTmpFile(flags)) {
    ASSIGN_OR_RETURN(const meta::Inode dir, Resolve(context, path, follow));
    return dir.is_dir() ? CreateFile(context, dir, {}, flags, mode) : Fail(Code::kNotDirectory);
  }
  for (int attempt = 1;; ++attempt) {
    ASSIGN_OR_RETURN(const Location at,
                     create ? LocateForCreation(context, path, follow) : Locate(context, path, follow));
    if (create && at.trailing_slash && at.is_entry()) return Fail(Code::kIsDirectory);
    if (!at.inode && !create) return Fail(Code::kNotFound);
    auto file =
        at.inode ? OpenExisting(context, at, flags) : CreateFile(context, at.dir, at.name, flags, mode);
    const bool raced =
        !file && (IsInodeGone(file.error()) || (file.error().code() == Code::kExists && !IsExclusive(flags)));
    if (!raced || attempt == kMaxResolveAttempts) return file;
  }
}

Result<FilePtr> OpenFile::Reopen(Context& context, const OpenFile& inherited) {
  if (inherited.writable()) {
    return Fail(Code::kBadHandle,
                "a writable descriptor cannot be used after fork; open the file again in the child");
  }
  ASSIGN_OR_RETURN(FilePtr file,
                   OpenInode(context, inherited.inode_, inherited.is_dir_, inherited.flags_ & ~O_TRUNC));
  file->offset_ = inherited.offset_.load();
  return file;
}

OpenFile::~OpenFile() {
  context_.locks.ReleaseLocalLocks(inode_, handle_);
  context_.vfs.Release(inode_, handle_);
}

Result<size_t> OpenFile::ReadAt(int64_t offset, std::span<char> out) {
  if (!readable()) return Fail(Code::kBadHandle, "the descriptor is not open for reading");
  if (is_dir_) return Fail(Code::kIsDirectory);
  RETURN_IF_ERROR(CheckRange(offset, out.size()));
  size_t done = 0;
  while (done < out.size()) {
    const size_t wanted = std::min(out.size() - done, kMaxRequestBytes);
    ASSIGN_OR_RETURN(const BufferList data,
                     context_.vfs.Read(inode_, handle_, static_cast<uint64_t>(offset) + done, wanted));
    CopyOut(data, out.data() + done);
    done += TotalSize(data);
    if (TotalSize(data) < wanted) break;
  }
  return done;
}

Result<size_t> OpenFile::Read(std::span<char> out) {
  const MutexLock lock(offset_mu_);
  ASSIGN_OR_RETURN(const size_t done, ReadAt(offset_, out));
  offset_ += static_cast<int64_t>(done);
  return done;
}

Result<size_t> OpenFile::WriteAt(int64_t offset, std::string_view data) {
  if (!writable()) return Fail(Code::kBadHandle, "the descriptor is not open for writing");
  RETURN_IF_ERROR(CheckRange(offset, data.size()));
  const bool append = (flags_ & O_APPEND) != 0;
  const vfs::Vfs::WriteFlags flags{.append = append,
                                   .at_end = append,
                                   .kill_suid_gid = !context_.user.is_root(),
                                   .caller = context_.caller};
  size_t done = 0;
  {
    const MutexLock lock(context_.InodeMutex(inode_));
    while (done < data.size()) {
      const auto written =
          context_.vfs.Write(inode_, handle_, static_cast<uint64_t>(offset) + done,
                             BufferSlice::CopyOf(data.substr(done, kMaxRequestBytes)), flags);
      if (!written && done == 0) return written;
      if (!written) break;
      done += *written;
    }
  }
  if ((flags_ & O_DSYNC) != 0) RETURN_IF_ERROR(Sync());
  return done;
}

Result<size_t> OpenFile::Write(std::string_view data) {
  const MutexLock lock(offset_mu_);
  ASSIGN_OR_RETURN(const size_t done, WriteAt(offset_, data));
  offset_ += static_cast<int64_t>(done);
  if ((flags_ & O_APPEND) != 0 && done > 0) offset_ = AbsoluteOffset(0, SEEK_END).value_or(offset_.load());
  return done;
}

Result<int64_t> OpenFile::AbsoluteOffset(int64_t offset, int whence) {
  int64_t base = whence == SEEK_CUR ? offset_.load() : 0;
  if (whence == SEEK_END && !is_dir_) {
    ASSIGN_OR_RETURN(const meta::Inode inode, GetAttributes());
    base = static_cast<int64_t>(inode.length);
  } else if (whence != SEEK_SET && whence != SEEK_CUR) {
    return Fail(Code::kInvalid, "the value of whence is invalid");
  }
  if (__builtin_add_overflow(base, offset, &offset) || offset < 0)
    return Fail(Code::kInvalid, "the offset is out of range");
  return offset;
}

Result<int64_t> OpenFile::Seek(int64_t offset, int whence) {
  const MutexLock lock(offset_mu_);
  if (whence == SEEK_DATA || whence == SEEK_HOLE) {
    ASSIGN_OR_RETURN(offset_, context_.vfs.Seek(inode_, static_cast<uint64_t>(offset), whence == SEEK_DATA));
  } else {
    ASSIGN_OR_RETURN(offset_, AbsoluteOffset(offset, whence));
  }
  return offset_.load();
}

Result<size_t> OpenFile::ReadEntries(std::span<curvefs_dirent> out, bool with_attributes) {
  if (!is_dir_) return Fail(Code::kNotDirectory);
  if (with_attributes) {
    ASSIGN_OR_RETURN(const meta::Inode dir, GetAttributes());
    RETURN_IF_ERROR(context_.CheckAccess(dir, vfs::kMayExecute));
  }
  const MutexLock lock(offset_mu_);
  size_t count = 0;
  Status failure;
  const auto visit = [&](const vfs::DirEntry& entry) {
    if (count == out.size()) return false;
    if (entry.name == "." || entry.name == "..") return true;
    Result<meta::Inode> inode = meta::Inode{.id = entry.inode, .mode = entry.type << 12};
    if (entry.entry != nullptr) {
      inode = entry.entry->inode;
      context_.vfs.Forget(entry.inode, 1);
    } else if (with_attributes) {  // A listing omits the attributes of some inodes, such as delegated ones.
      auto found = context_.vfs.Lookup(context_.caller, inode_, entry.name);
      if (!found && IsInodeGone(found.error())) return true;
      if (!found) return (failure = found.error()).ok();
      context_.vfs.Forget(found->inode.id, 1);
      inode = std::move(found->inode);
    }
    curvefs_dirent& next = out[count++];
    next.st = ToStat(*inode);
    next.next_offset = static_cast<off_t>(entry.cookie);
    next.name[entry.name.copy(next.name, kMaxName)] = '\0';
    return true;
  };
  if (offset_ == 0) context_.vfs.NoteListing(context_.caller, inode_, handle_);
  RETURN_IF_ERROR(context_.vfs.ReadDir(inode_, static_cast<uint64_t>(offset_.load()), with_attributes, visit,
                                       /*accessed=*/(flags_ & O_NOATIME) == 0));
  RETURN_IF_ERROR(failure);
  if (count > 0) offset_ = out[count - 1].next_offset;
  return count;
}

Status OpenFile::Fallocate(int mode, int64_t offset, int64_t length) {
  if (offset < 0 || length <= 0) return {Code::kInvalid, "the offset or the length is out of range"};
  const int kind = mode & ~FALLOC_FL_KEEP_SIZE;
  if (kind != 0 && kind != FALLOC_FL_PUNCH_HOLE && kind != FALLOC_FL_ZERO_RANGE) return Code::kNotSupported;
  if (!writable()) return {Code::kBadHandle, "the descriptor is not open for writing"};
  const MutexLock lock(context_.InodeMutex(inode_));
  return context_.vfs.Fallocate(context_.caller, inode_, handle_, static_cast<uint32_t>(mode),
                                static_cast<uint64_t>(offset), static_cast<uint64_t>(length));
}

Result<size_t> OpenFile::CopyFrom(OpenFile& source, int64_t source_offset, int64_t offset, size_t size) {
  if (is_dir_ || source.is_dir_) return Fail(Code::kIsDirectory);
  if (!source.readable() || !writable() || (flags_ & O_APPEND) != 0)
    return Fail(Code::kBadHandle, "the source must be readable, and the target writable without O_APPEND");
  RETURN_IF_ERROR(CheckRange(std::min(source_offset, offset), 0));
  if (size == 0) return 0;
  RelockableMutexLock lock(context_.InodeMutex(inode_));
  auto copied =
      context_.vfs.CopyFileRange(context_.caller, source.inode_, static_cast<uint64_t>(source_offset), inode_,
                                 handle_, static_cast<uint64_t>(offset), size);
  lock.Unlock();
  // Like the kernel, copy the bytes if they cannot be shared.
  if (!copied && (copied.error() == Code::kCrossDevice || copied.error() == Code::kNotSupported)) {
    std::string data(std::min(size, kMaxRequestBytes), '\0');
    ASSIGN_OR_RETURN(const size_t read, source.ReadAt(source_offset, data));
    return WriteAt(offset, {data.data(), read});
  }
  if (copied && (flags_ & O_DSYNC) != 0) RETURN_IF_ERROR(Sync());
  return copied;
}

Status OpenFile::AddName(std::string_view path) {
  ASSIGN_OR_RETURN(const meta::Inode inode, GetAttributes());
  if (inode.nlink == 0 && (!IsTmpFile(flags_) || (flags_ & O_EXCL) != 0 || was_named_))
    return Code::kNotFound;
  RETURN_IF_ERROR(Link(context_, inode, path));
  was_named_ = true;
  return {};
}

Status OpenFile::Sync() {
  return is_dir_ ? context_.vfs.FsyncDir(inode_, handle_)
                 : context_.vfs.Fsync(inode_, handle_, /*data_only=*/false);
}

Status OpenFile::Flush() {
  return writable() ? context_.vfs.Flush(inode_, handle_) : Status();
}

Status OpenFile::LockWholeFile(int operation) {
  meta::FileLock lock{.kind = meta::LockKind::kWhole, .last = INT64_MAX};
  ASSIGN_OR_RETURN(lock.type, LockTypeOf(operation & ~LOCK_NB, LOCK_SH, LOCK_EX, LOCK_UN));
  return context_.locks.SetLock(inode_, handle_, lock, /*wait=*/(operation & LOCK_NB) == 0);
}

Status OpenFile::LockRange(int command, struct flock* request) {
  meta::FileLock lock;
  ASSIGN_OR_RETURN(lock.type, LockTypeOf(request->l_type, F_RDLCK, F_WRLCK, F_UNLCK));
  ASSIGN_OR_RETURN(const int64_t start, AbsoluteOffset(request->l_start, request->l_whence));
  const int64_t length = request->l_len;
  if (length < -start || (length > 0 && length - 1 > INT64_MAX - start))
    return {Code::kInvalid, "the range of the lock is invalid"};
  lock.begin = static_cast<uint64_t>(start + std::min<int64_t>(length, 0));
  lock.last = static_cast<uint64_t>(length == 0 ? INT64_MAX : start - 1 + std::max<int64_t>(length, 0));

  if (command == F_GETLK || command == F_OFD_GETLK) {
    if (lock.type == meta::LockType::kUnlock) return {Code::kInvalid, "F_GETLK needs F_RDLCK or F_WRLCK"};
    ASSIGN_OR_RETURN(const auto held, context_.locks.FindConflict(inode_, handle_, lock));
    request->l_type = !held ? F_UNLCK : held->type == meta::LockType::kRead ? F_RDLCK : F_WRLCK;
    if (!held) return {};
    request->l_whence = SEEK_SET;
    request->l_start = static_cast<off_t>(held->begin);
    request->l_len = held->last >= INT64_MAX ? 0 : static_cast<off_t>(held->last - held->begin + 1);
    request->l_pid = -1;
    return {};
  }
  const bool wait = command == F_SETLKW || command == F_OFD_SETLKW;
  if (!wait && command != F_SETLK && command != F_OFD_SETLK)
    return {Code::kInvalid, "the command is unknown"};
  if ((lock.type == meta::LockType::kRead && !readable()) ||
      (lock.type == meta::LockType::kWrite && !writable()))
    return {Code::kBadHandle, "the access mode of the descriptor does not allow this type of lock"};
  return context_.locks.SetLock(inode_, handle_, lock, wait);
}

}  // namespace curvefs::library
