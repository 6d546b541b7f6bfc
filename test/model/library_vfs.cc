#include "test/model/library_vfs.h"

#include <sys/xattr.h>
#include <unistd.h>

#include "client/library/client_registry.h"
#include "common/base/error_numbers.h"

namespace curvefs::test {
namespace {

using vfs::Entry;

Status Check(ssize_t result) {
  if (result >= 0) return {};
  for (uint8_t code = 1; code <= static_cast<uint8_t>(kLastCode); ++code) {
    if (ToErrno(Code{code}) == -result) return {Code{code}, curvefs_last_error()};
  }
  return {Code::kIo, curvefs_last_error()};
}

Result<size_t> CheckSize(ssize_t result) {
  RETURN_IF_ERROR(Check(result));
  return result;
}

Result<std::string> ReadString(size_t size, const std::function<ssize_t(char*, size_t)>& read) {
  std::string out(size, '\0');
  ASSIGN_OR_RETURN(size, CheckSize(read(out.data(), size)));
  out.resize(size);
  return out;
}

}  // namespace

LibraryVfs::LibraryVfs(fs::FileSystem& file_system)
    : direct_(file_system.vfs()),
      client_(library::RegisterClient(
          std::make_shared<library::Client>(nullptr, library::Session::Wrap(file_system, {})))) {}

LibraryVfs::~LibraryVfs() {
  curvefs_disconnect(client_);
}

int LibraryVfs::DescriptorOf(InodeId inode, int excluded_mode) {
  for (const auto& [fd, file] : descriptors_) {
    if (file.first == inode && file.second != excluded_mode) return fd;
  }
  return -1;
}

meta::Inode LibraryVfs::ToInode(const struct stat& st) {
  const auto time = [](timespec value) { return Timestamp::From(value.tv_sec, value.tv_nsec); };
  // stat(2) reports neither the target of a link nor the number of entries in a directory.
  const meta::Inode hidden = direct_.GetAttr(InodeId(st.st_ino)).value_or(meta::Inode());
  return {.id = InodeId(st.st_ino),
          .mode = st.st_mode,
          .uid = st.st_uid,
          .gid = st.st_gid,
          .nlink = static_cast<uint32_t>(st.st_nlink),
          .length = S_ISDIR(st.st_mode) ? hidden.length : static_cast<uint64_t>(st.st_size),
          .atime = time(st.st_atim),
          .mtime = time(st.st_mtim),
          .ctime = time(st.st_ctim),
          .rdev = static_cast<uint32_t>(st.st_rdev),
          .symlink = hidden.symlink};
}

Result<Entry> LibraryVfs::EntryAfter(int result, InodeId parent, std::string_view name) {
  RETURN_IF_ERROR(Check(result));
  return Lookup({}, parent, name);
}

Result<vfs::Vfs::Created> LibraryVfs::OpenPath(const std::string& path, int flags, uint32_t mode) {
  const int fd = curvefs_open(client_, path.c_str(), flags, mode);
  struct stat st;
  RETURN_IF_ERROR(Check(fd < 0 ? fd : curvefs_fstat(client_, fd, &st)));
  descriptors_[fd] = {InodeId(st.st_ino), flags & O_ACCMODE};
  return Created{{ToInode(st)}, {.handle = static_cast<HandleId>(fd)}};
}

bool LibraryVfs::IsSpecial(InodeId inode) {
  const auto found = direct_.GetAttr(inode);
  return found && !found->is_file() && !found->is_dir();
}

Result<Entry> LibraryVfs::Lookup(const Caller&, InodeId parent, std::string_view name) {
  struct stat st;
  RETURN_IF_ERROR(Check(curvefs_lstat(client_, PathOf(parent, name).c_str(), &st)));
  if (name != ".") paths_[InodeId(st.st_ino)] = PathOf(parent, name);
  return Entry{ToInode(st)};
}

Result<Entry> LibraryVfs::MkNod(const Caller&, InodeId parent, std::string_view name, uint32_t mode,
                                uint32_t rdev) {
  return EntryAfter(curvefs_mknod(client_, PathOf(parent, name).c_str(), mode, rdev), parent, name);
}

Result<Entry> LibraryVfs::MkDir(const Caller&, InodeId parent, std::string_view name, uint32_t mode) {
  return EntryAfter(curvefs_mkdir(client_, PathOf(parent, name).c_str(), mode), parent, name);
}

Result<Entry> LibraryVfs::Symlink(const Caller&, InodeId parent, std::string_view name,
                                  std::string_view target) {
  return EntryAfter(curvefs_symlink(client_, std::string(target).c_str(), PathOf(parent, name).c_str()),
                    parent, name);
}

Result<Entry> LibraryVfs::Link(const Caller&, InodeId inode, InodeId parent, std::string_view name) {
  // The model refuses to link a directory before it examines the new name, and Linux does so afterwards.
  if (direct_.GetAttr(inode)->is_dir()) return direct_.Link({}, inode, parent, name);
  const std::string path = PathOf(parent, name);
  const int fd = DescriptorOf(inode);
  return EntryAfter(
      fd >= 0 ? curvefs_flink(client_, fd, path.c_str()) : curvefs_link(client_, PathOf(inode), path.c_str()),
      parent, name);
}

Status LibraryVfs::Unlink(const Caller&, InodeId parent, std::string_view name) {
  return Check(curvefs_unlink(client_, PathOf(parent, name).c_str()));
}

Status LibraryVfs::RmDir(const Caller&, InodeId parent, std::string_view name) {
  return Check(curvefs_rmdir(client_, PathOf(parent, name).c_str()));
}

Status LibraryVfs::Rename(const Caller&, InodeId parent, std::string_view name, InodeId new_parent,
                          std::string_view new_name, meta::RenameKind mode) {
  constexpr unsigned kFlags[] = {0, CURVEFS_RENAME_NOREPLACE, CURVEFS_RENAME_EXCHANGE,
                                 CURVEFS_RENAME_WHITEOUT};
  const int result = curvefs_rename(client_, PathOf(parent, name).c_str(),
                                    PathOf(new_parent, new_name).c_str(), kFlags[static_cast<int>(mode)]);
  // If a file is renamed to one of its ancestors, both errors apply. Linux and the model choose differently.
  if (result == -ENOTEMPTY && !Lookup({}, parent, name)->inode.is_dir()) return Code::kIsDirectory;
  return Check(result);
}

Result<std::string> LibraryVfs::ReadLink(InodeId inode) {
  return ReadString(kMaxSymlink, std::bind_front(&curvefs_readlink, client_, PathOf(inode)));
}

Result<meta::Inode> LibraryVfs::GetAttr(InodeId inode) {
  struct stat st;
  const int fd = DescriptorOf(inode);
  RETURN_IF_ERROR(
      Check(fd >= 0 ? curvefs_fstat(client_, fd, &st) : curvefs_lstat(client_, PathOf(inode), &st)));
  return ToInode(st);
}

Result<meta::Inode> LibraryVfs::SetAttributes(const Caller& caller, InodeId inode,
                                              const vfs::SetAttr& change) {
  using vfs::SetAttr;
  const auto sets = [&](uint32_t bits) { return (change.what & bits) != 0; };
  if (sets(SetAttr::kMode | SetAttr::kSize) && direct_.GetAttr(inode)->is_symlink())
    return direct_.SetAttributes(caller, inode, change);
  if (sets(SetAttr::kSize)) {
    const int fd = DescriptorOf(inode, O_RDONLY);
    RETURN_IF_ERROR(Check(fd >= 0 ? curvefs_ftruncate(client_, fd, change.size)
                                  : curvefs_truncate(client_, PathOf(inode), change.size)));
    return GetAttr(inode);
  }
  if (sets(SetAttr::kUid | SetAttr::kGid)) {
    RETURN_IF_ERROR(Check(curvefs_lchown(client_, PathOf(inode), sets(SetAttr::kUid) ? change.uid : ~0U,
                                         sets(SetAttr::kGid) ? change.gid : ~0U)));
  }
  if (sets(SetAttr::kMode)) RETURN_IF_ERROR(Check(curvefs_chmod(client_, PathOf(inode), change.mode)));
  const auto time = [&](Timestamp value, uint32_t given, uint32_t now) {
    return timespec{value.sec(), sets(now) ? UTIME_NOW : sets(given) ? value.nsec() : UTIME_OMIT};
  };
  const timespec times[] = {time(change.atime, SetAttr::kAtime, SetAttr::kAtimeNow),
                            time(change.mtime, SetAttr::kMtime, SetAttr::kMtimeNow)};
  RETURN_IF_ERROR(Check(curvefs_lutimens(client_, PathOf(inode), times)));
  return GetAttr(inode);
}

Status LibraryVfs::SetXattr(const Caller& caller, InodeId inode, std::string_view name,
                            std::string_view value, bool create, bool replace, bool) {
  if (IsSpecial(inode)) return direct_.SetXattr(caller, inode, name, value, create, replace, false);
  return Check(curvefs_setxattr(client_, PathOf(inode), std::string(name).c_str(), value.data(), value.size(),
                                (create ? XATTR_CREATE : 0) | (replace ? XATTR_REPLACE : 0)));
}

Result<std::string> LibraryVfs::GetXattr(InodeId inode, std::string_view name) {
  if (IsSpecial(inode)) return direct_.GetXattr(inode, name);
  return ReadString(kMaxXattrValue,
                    std::bind_front(&curvefs_getxattr, client_, PathOf(inode), std::string(name).c_str()));
}

Result<std::string> LibraryVfs::ListXattr(const Caller&, InodeId inode) {
  return ReadString(kMaxXattrList, std::bind_front(&curvefs_llistxattr, client_, PathOf(inode)));
}

Status LibraryVfs::RemoveXattr(const Caller& caller, InodeId inode, std::string_view name) {
  if (IsSpecial(inode)) return direct_.RemoveXattr(caller, inode, name);
  return Check(curvefs_removexattr(client_, PathOf(inode), std::string(name).c_str()));
}

Result<vfs::Vfs::Created> LibraryVfs::Create(const Caller&, InodeId parent, std::string_view name,
                                             uint32_t mode, int flags) {
  return OpenPath(PathOf(parent, name), flags | O_CREAT | O_EXCL, mode);
}

Result<vfs::Vfs::Created> LibraryVfs::TmpFile(const Caller&, InodeId parent, uint32_t mode, int flags) {
  return OpenPath(PathOf(parent), flags | O_TMPFILE, mode);
}

Result<vfs::Opened> LibraryVfs::Open(const Caller&, InodeId inode, int flags, bool) {
  ASSIGN_OR_RETURN(const Created file, OpenPath(PathOf(inode), flags | O_NOFOLLOW, 0));
  return file.opened;
}

Result<BufferList> LibraryVfs::Read(InodeId, HandleId handle, uint64_t offset, size_t n, bool) {
  ASSIGN_OR_RETURN(const std::string data, ReadString(n, [&](char* out, size_t) {
                     return curvefs_pread(client_, handle, out, n, offset);
                   }));
  return BufferList{BufferSlice::CopyOf(data)};
}

Result<size_t> LibraryVfs::Write(InodeId, HandleId handle, uint64_t offset, BufferSlice data,
                                 WriteFlags flags) {
  if (flags.append) RETURN_IF_ERROR(Check(curvefs_lseek(client_, handle, 0, SEEK_END)));
  const auto done = CheckSize(flags.append ? curvefs_write(client_, handle, data.data(), data.size)
                                           : curvefs_pwrite(client_, handle, data.data(), data.size, offset));
  if (done && flags.sync) RETURN_IF_ERROR(Check(curvefs_fsync(client_, handle)));
  return done;
}

Status LibraryVfs::Fsync(InodeId inode, HandleId, bool) {
  return Check(curvefs_fsync(client_, DescriptorOf(inode)));
}

Status LibraryVfs::SyncFs() {
  return Check(curvefs_syncfs(client_));
}

bool LibraryVfs::Release(InodeId, HandleId handle) {
  descriptors_.erase(handle);
  CURVEFS_CHECK(curvefs_close(client_, handle) == 0);
  return false;
}

Status LibraryVfs::Fallocate(const Caller&, InodeId inode, vfs::HandleId, uint32_t mode, uint64_t offset,
                             uint64_t len) {
  const int flags = static_cast<int>(mode);
  return Check(curvefs_fallocate(client_, DescriptorOf(inode, O_RDONLY), flags, offset, len));
}

Result<size_t> LibraryVfs::CopyFileRange(const Caller&, InodeId from, uint64_t from_offset, InodeId to,
                                         vfs::HandleId, uint64_t to_offset, uint64_t len) {
  return CheckSize(curvefs_copy_file_range(client_, DescriptorOf(from, O_WRONLY), from_offset,
                                           DescriptorOf(to, O_RDONLY), to_offset, len));
}

Result<uint64_t> LibraryVfs::Seek(InodeId inode, uint64_t offset, bool data) {
  return CheckSize(curvefs_lseek(client_, DescriptorOf(inode), offset, data ? SEEK_DATA : SEEK_HOLE));
}

Result<vfs::Opened> LibraryVfs::OpenDir(InodeId inode) {
  return Open({}, inode, O_DIRECTORY, false);
}

Status LibraryVfs::ReadDir(InodeId inode, uint64_t cookie, bool attributes,
                           const std::function<bool(const vfs::DirEntry&)>& visit, bool) {
  const int fd = DescriptorOf(inode);
  RETURN_IF_ERROR(Check(curvefs_lseek(client_, fd, cookie, SEEK_SET)));
  for (curvefs_dirent entries[3];;) {
    const ssize_t count =
        curvefs_readdir(client_, fd, entries, std::size(entries), attributes ? CURVEFS_READDIR_STAT : 0);
    if (count <= 0) return Check(count);
    for (const curvefs_dirent& listed : std::span(entries, count)) {
      const Entry found{ToInode(listed.st)};
      if (!visit({listed.name, found.inode.id, found.inode.mode >> 12,
                  static_cast<uint64_t>(listed.next_offset), attributes ? &found : nullptr}))
        return {};
    }
  }
}

Status LibraryVfs::FsyncDir(InodeId inode, HandleId) {
  ASSIGN_OR_RETURN(const vfs::Opened dir, OpenDir(inode));
  const Status synced = Check(curvefs_fsync(client_, dir.handle));
  Release(inode, dir.handle);
  return synced;
}

}  // namespace curvefs::test
