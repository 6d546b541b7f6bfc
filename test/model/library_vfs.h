// LibraryVfs lets the model test run through the C API of libcurvefs, as root.
//
// The runner names files by inode, and always looks up a path just before it uses the result. This class
// therefore translates an inode to an open descriptor, or else to the path of its latest lookup. Handles are
// descriptors. The few operations that no system call can express go directly to the file system's Vfs.
#pragma once

#include <map>
#include <string>

#include "client/assembly/file_system.h"
#include "client/fuse/fake_vfs.h"
#include "curvefs/curvefs.h"

namespace curvefs::test {

// The base class supplies the methods that the runner does not call. Not thread-safe.
class LibraryVfs final : public fuse::FakeVfs {
 public:
  using Caller = vfs::Caller;
  using Entry = vfs::Entry;
  using HandleId = vfs::HandleId;

  // `file_system` must outlive this object.
  explicit LibraryVfs(fs::FileSystem& file_system);
  ~LibraryVfs() override;

  void Forget(InodeId, uint64_t) override {}
  Result<Entry> Lookup(const Caller&, InodeId parent, std::string_view name) override;
  Result<Entry> MkNod(const Caller&, InodeId parent, std::string_view name, uint32_t mode,
                      uint32_t rdev) override;
  Result<Entry> MkDir(const Caller&, InodeId parent, std::string_view name, uint32_t mode) override;
  Result<Entry> Symlink(const Caller&, InodeId parent, std::string_view name,
                        std::string_view target) override;
  Result<Entry> Link(const Caller&, InodeId inode, InodeId parent, std::string_view name) override;
  Status Unlink(const Caller&, InodeId parent, std::string_view name) override;
  Status RmDir(const Caller&, InodeId parent, std::string_view name) override;
  Status Rename(const Caller&, InodeId parent, std::string_view name, InodeId new_parent,
                std::string_view new_name, meta::RenameKind mode) override;
  Result<std::string> ReadLink(InodeId inode) override;
  Result<meta::Inode> GetAttr(InodeId inode) override;
  Result<meta::Inode> SetAttributes(const Caller& caller, InodeId inode, const vfs::SetAttr& change) override;
  Status SetXattr(const Caller& caller, InodeId inode, std::string_view name, std::string_view value,
                  bool create, bool replace, bool) override;
  Result<std::string> GetXattr(InodeId inode, std::string_view name) override;
  Result<std::string> ListXattr(const Caller&, InodeId inode) override;
  Status RemoveXattr(const Caller& caller, InodeId inode, std::string_view name) override;
  Result<Created> Create(const Caller&, InodeId parent, std::string_view name, uint32_t mode,
                         int flags) override;
  Result<Created> TmpFile(const Caller&, InodeId parent, uint32_t mode, int flags) override;
  Result<vfs::Opened> Open(const Caller&, InodeId inode, int flags, bool) override;
  Result<BufferList> Read(InodeId, HandleId handle, uint64_t offset, size_t n, bool) override;
  Result<size_t> Write(InodeId, HandleId handle, uint64_t offset, BufferSlice data,
                       WriteFlags flags) override;
  Status Fsync(InodeId inode, HandleId, bool) override;
  Status SyncFs() override;
  bool Release(InodeId, HandleId handle) override;
  Status Fallocate(const Caller&, InodeId inode, vfs::HandleId, uint32_t mode, uint64_t offset,
                   uint64_t len) override;
  Result<size_t> CopyFileRange(const Caller&, InodeId from, uint64_t from_offset, InodeId to, vfs::HandleId,
                               uint64_t to_offset, uint64_t len) override;
  Result<uint64_t> Seek(InodeId inode, uint64_t offset, bool data) override;
  Result<vfs::Opened> OpenDir(InodeId inode) override;
  Status ReadDir(InodeId inode, uint64_t cookie, bool attributes,
                 const std::function<bool(const vfs::DirEntry&)>& visit, bool) override;
  Status FsyncDir(InodeId inode, HandleId) override;

 private:
  std::string PathOf(InodeId parent, std::string_view name) {
    return paths_.at(parent) + "/" + std::string(name);
  }
  const char* PathOf(InodeId inode) { return paths_.at(inode).c_str(); }
  // Returns a descriptor of the inode whose access mode is not `excluded_mode`, or -1.
  int DescriptorOf(InodeId inode, int excluded_mode = -1);
  meta::Inode ToInode(const struct stat& st);
  Result<Entry> EntryAfter(int result, InodeId parent, std::string_view name);
  Result<Created> OpenPath(const std::string& path, int flags, uint32_t mode);
  // Linux rejects user attributes on these files, but the Vfs and the model do not.
  bool IsSpecial(InodeId inode);

  vfs::Vfs& direct_;
  curvefs_t* const client_;
  std::map<InodeId, std::string> paths_{{kRootInode, "."}};
  std::map<int, std::pair<InodeId, int>> descriptors_;  // With the inode and the access mode.
};

}  // namespace curvefs::test
