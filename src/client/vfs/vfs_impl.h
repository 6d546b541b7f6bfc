// VfsImpl implements the Vfs interface on top of a metadata client and a data store. It serves both
// standalone and cluster file systems. Thread-safe.
#pragma once

#include <cstdint>
#include <memory>
#include <string_view>

#include "client/cluster/meta_client.h"
#include "client/data/data_cache.h"
#include "client/vfs/vfs.h"
#include "common/base/clock.h"
#include "store/object_store.h"

namespace curvefs::vfs {

class VfsImpl final : public Vfs {
 public:
  // `meta`, `objects` and `clock` must outlive this object. Call Shutdown() before destruction, or dirty data
  // may be lost.
  VfsImpl(client::MetaClient& meta, object::ObjectStore& objects, data::DataOptions data_options,
          VfsOptions options, const Clock& clock);
  ~VfsImpl() override;

  Result<Entry> Lookup(const Caller&, InodeId parent, std::string_view name) override;
  void Forget(InodeId inode, uint64_t count) override;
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
  Result<meta::Inode> SetAttributes(const Caller&, InodeId inode, const SetAttr& change) override;
  Status SetProtection(InodeId inode, uint32_t flags) override;
  Status SetXattr(const Caller&, InodeId inode, std::string_view name, std::string_view value, bool create,
                  bool replace, bool kill_sgid) override;
  Result<std::string> GetXattr(InodeId inode, std::string_view name) override;
  Result<std::string> ListXattr(const Caller&, InodeId inode) override;
  Status RemoveXattr(const Caller&, InodeId inode, std::string_view name) override;
  Result<StatFs> GetStatFs(InodeId inode) override;
  Result<Created> Create(const Caller&, InodeId parent, std::string_view name, uint32_t mode,
                         int flags) override;
  Result<Created> TmpFile(const Caller&, InodeId parent, uint32_t mode, int flags) override;
  Result<Opened> Open(const Caller&, InodeId inode, int flags, bool kill_suid_gid = false) override;
  Result<BufferList> Read(InodeId inode, HandleId handle, uint64_t offset, size_t n,
                          bool fills_pages = false) override;
  Result<size_t> Write(InodeId inode, HandleId handle, uint64_t offset, BufferSlice data,
                       WriteFlags flags) override;
  Status Flush(InodeId inode, HandleId handle) override;
  Status Fsync(InodeId inode, HandleId handle, bool data_only) override;
  Status SyncFs() override;
  bool Release(InodeId inode, HandleId handle) override;
  Status Fallocate(const Caller&, InodeId inode, HandleId handle, uint32_t mode, uint64_t offset,
                   uint64_t len) override;
  Result<size_t> CopyFileRange(const Caller&, InodeId from, uint64_t from_offset, InodeId to,
                               HandleId to_handle, uint64_t to_offset, uint64_t len) override;
  Result<uint64_t> Seek(InodeId inode, uint64_t offset, bool data) override;
  bool SyncsWrites(InodeId inode, HandleId handle) override;
  Status Control(InodeId inode, HandleId handle, std::string_view part) override;
  Status SetLock(InodeId inode, HandleId handle, meta::FileLock lock) override;
  Result<std::optional<meta::FileLock>> LockConflict(InodeId inode, const meta::FileLock& wanted) override;
  bool ReleaseLocks(InodeId inode, uint64_t owner) override;
  Result<Opened> OpenDir(InodeId inode) override;
  void NoteListing(const Caller& caller, InodeId dir, HandleId handle = 0) override;
  Status ReadDir(InodeId inode, uint64_t cookie, bool attributes,
                 const std::function<bool(const DirEntry&)>& visit, bool accessed = true) override;
  Status FsyncDir(InodeId inode, HandleId handle) override;
  void Recover(bool crashed, const std::function<void(InodeId, uint64_t length)>& visit) override;
  Status CheckHandle(InodeId inode, HandleId handle) override;
  bool HasCommands(bool of_all_users) override;
  uint64_t CountLosses() override;
  Status SyncMetadata(uint64_t losses) override;
  KernelCache& kernel_cache() override;
  Admin& admin() override;
  Status Shutdown() override;
  Status CheckLossesReported() override;

 private:
  std::unique_ptr<VfsCore> core_;
};

}  // namespace curvefs::vfs
