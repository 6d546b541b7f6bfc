// OpenFiles opens, reads and closes files, and recovers the handles of the previous mount process.
// Thread-safe.
#pragma once

#include "client/vfs/advisory_locks.h"
#include "client/vfs/attribute_view.h"
#include "client/vfs/durability.h"
#include "client/vfs/extent_editor.h"
#include "client/vfs/kernel_cache.h"
#include "client/vfs/namespace.h"

namespace curvefs::vfs {

class OpenFiles {
 public:
  OpenFiles(VfsState& state, AttributeView& attributes, KernelCacheImpl& kernel_cache, Durability& durability,
            AdvisoryLocks& locks, ExtentEditor& extents, Namespace& names)
      : state_(state),
        attributes_(attributes),
        kernel_cache_(kernel_cache),
        durability_(durability),
        locks_(locks),
        extents_(extents),
        names_(names) {}

  // See Vfs.
  Result<Vfs::Created> Create(const Caller&, InodeId parent, std::string_view name, uint32_t mode, int flags);
  Result<Vfs::Created> TmpFile(const Caller&, InodeId parent, uint32_t mode, int flags);
  Result<Opened> Open(const Caller&, InodeId inode, int flags, bool kill_suid_gid);
  Result<Opened> OpenDir(InodeId inode);
  Result<BufferList> Read(InodeId inode, HandleId handle, uint64_t offset, size_t n, bool fills_pages);
  Result<uint64_t> Seek(InodeId inode, uint64_t offset, bool data);
  Status Flush(InodeId inode, HandleId handle);
  bool Release(InodeId inode, HandleId handle);
  bool SyncsWrites(InodeId inode, HandleId handle);
  Status Control(InodeId inode, HandleId handle, std::string_view part);
  void Recover(bool crashed, const std::function<void(InodeId, uint64_t length)>& visit);

 private:
  Opened AddHandle(Node& node, Handle handle);
  Opened OpenFile(Node& node, const meta::Inode& inode, int flags);  // `inode` must be current.
  // Prepares the coherence of the pages that the kernel caches through a new handle of a shared file.
  void TrackPages(Node& node, const meta::Inode& inode, const Handle& handle, Opened* opened);

  VfsState& state_;
  AttributeView& attributes_;
  KernelCacheImpl& kernel_cache_;
  Durability& durability_;
  AdvisoryLocks& locks_;
  ExtentEditor& extents_;
  Namespace& names_;
  client::MetaClient& meta_ = state_.meta;
  NodeTable& nodes_ = state_.nodes;
  data::DataCache& data_ = state_.data;
  const VfsOptions& options_ = state_.options;
  const Clock& clock_ = state_.clock;
  std::atomic<HandleId> next_handle_{1};  // Ids are never reused.
};

}  // namespace curvefs::vfs
