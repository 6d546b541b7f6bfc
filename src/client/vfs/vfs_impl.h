// VfsImpl assembles the parts that implement the Vfs interface, and passes each call to one of them. Private
// to src/client/vfs; see MakeVfs.
#pragma once

#include "client/vfs/attribute_calls.h"
#include "client/vfs/open_files.h"

namespace curvefs::vfs {

class VfsImpl final : public Vfs {
 public:
  VfsImpl(client::MetaClient& meta, store::ObjectStore& objects, data::DataOptions data_options,
          VfsOptions options, const Clock& clock);
  ~VfsImpl() override;

  Result<Entry> Lookup(const Caller& caller, InodeId parent, std::string_view name) override {
    return names_.Lookup(caller, parent, name);
  }
  void Forget(InodeId inode, uint64_t count) override { names_.Forget(inode, count); }
  Result<Entry> MkNod(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode,
                      uint32_t rdev) override {
    return names_.MkNod(caller, parent, name, mode, rdev);
  }
  Result<Entry> MkDir(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode) override {
    return names_.MkDir(caller, parent, name, mode);
  }
  Result<Entry> Symlink(const Caller& caller, InodeId parent, std::string_view name,
                        std::string_view target) override {
    return names_.Symlink(caller, parent, name, target);
  }
  Result<Entry> Link(const Caller& caller, InodeId inode, InodeId parent, std::string_view name) override {
    return names_.Link(caller, inode, parent, name);
  }
  Status Unlink(const Caller& caller, InodeId parent, std::string_view name) override {
    return names_.Unlink(caller, parent, name);
  }
  Status RmDir(const Caller& caller, InodeId parent, std::string_view name) override {
    return names_.RmDir(caller, parent, name);
  }
  Status Rename(const Caller& caller, InodeId parent, std::string_view name, InodeId new_parent,
                std::string_view new_name, meta::RenameKind mode) override {
    return names_.Rename(caller, parent, name, new_parent, new_name, mode);
  }
  Result<std::string> ReadLink(InodeId inode) override { return names_.ReadLink(inode); }
  Result<meta::Inode> GetAttr(InodeId inode) override { return attribute_calls_.GetAttr(inode); }
  Result<meta::Inode> SetAttributes(const Caller& caller, InodeId inode, const SetAttr& change) override {
    return attribute_calls_.SetAttributes(caller, inode, change);
  }
  Status SetProtection(InodeId inode, uint32_t flags) override {
    return attribute_calls_.SetProtection(inode, flags);
  }
  Status SetXattr(const Caller& caller, InodeId inode, std::string_view name, std::string_view value,
                  bool create, bool replace, bool kill_sgid) override {
    return attribute_calls_.SetXattr(caller, inode, name, value, create, replace, kill_sgid);
  }
  Result<std::string> GetXattr(InodeId inode, std::string_view name) override {
    return attribute_calls_.GetXattr(inode, name);
  }
  Result<std::string> ListXattr(const Caller& caller, InodeId inode) override {
    return attribute_calls_.ListXattr(caller, inode);
  }
  Status RemoveXattr(const Caller& caller, InodeId inode, std::string_view name) override {
    return attribute_calls_.RemoveXattr(caller, inode, name);
  }
  Result<StatFs> GetStatFs(InodeId inode) override { return attribute_calls_.GetStatFs(inode); }
  Result<Created> Create(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode,
                         int flags) override {
    return files_.Create(caller, parent, name, mode, flags);
  }
  Result<Created> TmpFile(const Caller& caller, InodeId parent, uint32_t mode, int flags) override {
    return files_.TmpFile(caller, parent, mode, flags);
  }
  Result<Opened> Open(const Caller& caller, InodeId inode, int flags, bool kill_suid_gid) override {
    return files_.Open(caller, inode, flags, kill_suid_gid);
  }
  Result<BufferList> Read(InodeId inode, HandleId handle, uint64_t offset, size_t n,
                          bool fills_pages) override {
    return files_.Read(inode, handle, offset, n, fills_pages);
  }
  Result<size_t> Write(InodeId inode, HandleId handle, uint64_t offset, BufferSlice data,
                       WriteFlags flags) override {
    return writer_.Write(inode, handle, offset, std::move(data), flags);
  }
  Status Flush(InodeId inode, HandleId handle) override { return files_.Flush(inode, handle); }
  Status Fsync(InodeId inode, HandleId handle, bool data_only) override {
    return durability_.Fsync(inode, handle, data_only);
  }
  Status SyncFs() override { return durability_.SyncFs(); }
  bool Release(InodeId inode, HandleId handle) override { return files_.Release(inode, handle); }
  Status Fallocate(const Caller& caller, InodeId inode, HandleId handle, uint32_t mode, uint64_t offset,
                   uint64_t len) override {
    return extents_.Fallocate(caller, inode, handle, mode, offset, len);
  }
  Result<size_t> CopyFileRange(const Caller& caller, InodeId from, uint64_t from_offset, InodeId to,
                               HandleId to_handle, uint64_t to_offset, uint64_t len) override {
    return extents_.CopyFileRange(caller, from, from_offset, to, to_handle, to_offset, len);
  }
  Result<uint64_t> Seek(InodeId inode, uint64_t offset, bool data) override {
    return files_.Seek(inode, offset, data);
  }
  bool SyncsWrites(InodeId inode, HandleId handle) override { return files_.SyncsWrites(inode, handle); }
  Status Control(InodeId inode, HandleId handle, std::string_view part) override {
    return files_.Control(inode, handle, part);
  }
  Status SetLock(InodeId inode, HandleId handle, meta::FileLock lock) override {
    return locks_.SetLock(inode, handle, lock);
  }
  Result<std::optional<meta::FileLock>> LockConflict(InodeId inode, const meta::FileLock& wanted) override {
    return locks_.LockConflict(inode, wanted);
  }
  bool ReleaseLocks(InodeId inode, uint64_t owner) override { return locks_.ReleaseLocks(inode, owner); }
  Result<Opened> OpenDir(InodeId inode) override { return files_.OpenDir(inode); }
  void NoteListing(const Caller& caller, InodeId dir, HandleId handle) override {
    names_.NoteListing(caller, dir, handle);
  }
  Status ReadDir(InodeId inode, uint64_t cookie, bool attributes,
                 const std::function<bool(const DirEntry&)>& visit, bool accessed) override {
    return names_.ReadDir(inode, cookie, attributes, visit, accessed);
  }
  Status FsyncDir(InodeId inode, HandleId handle) override { return durability_.FsyncDir(inode, handle); }
  void Recover(bool crashed, const std::function<void(InodeId, uint64_t length)>& visit) override {
    files_.Recover(crashed, visit);
  }
  Status CheckHandle(InodeId inode, HandleId handle) override {
    return durability_.CheckHandle(inode, handle);
  }
  bool HasCommands(bool of_all_users) override { return state_.control.HasCommands(of_all_users); }
  uint64_t CountLosses() override { return state_.nodes.loss_count(); }
  Status SyncMetadata(uint64_t losses) override { return durability_.SyncMetadata(losses); }
  KernelCache& kernel_cache() override { return kernel_cache_; }
  Admin& admin() override { return state_.admin; }
  Status Shutdown() override { return durability_.Shutdown(); }
  Status CheckLossesReported() override { return durability_.CheckLossesReported(); }

 private:
  friend Admin;

  // Each part uses only those before it.
  VfsState state_;
  AttributeView attributes_{state_};
  KernelCacheImpl kernel_cache_{state_, attributes_};
  Durability durability_{state_, attributes_};
  AdvisoryLocks locks_{state_, durability_};
  FileWriter writer_{state_, attributes_, kernel_cache_, durability_};
  ExtentEditor extents_{state_, attributes_, kernel_cache_, durability_, writer_};
  AttributeCalls attribute_calls_{state_, attributes_, durability_, extents_};
  Namespace names_{state_, attributes_, kernel_cache_, durability_};
  OpenFiles files_{state_, attributes_, kernel_cache_, durability_, locks_, extents_, names_};
};

}  // namespace curvefs::vfs
