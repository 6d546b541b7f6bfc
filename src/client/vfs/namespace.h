// Namespace looks up, lists, creates, renames and removes names. A file gets a new name only after its data,
// and is purged after its last name and reference. Thread-safe.
#pragma once

#include "client/vfs/attribute_view.h"
#include "client/vfs/durability.h"
#include "client/vfs/kernel_cache.h"

namespace curvefs::vfs {

inline meta::CreateOp NewInode(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode) {
  return {.parent = parent,
          .name = name,
          .mode = mode,
          .uid = caller.uid,
          .gid = caller.gid,
          .umask = caller.umask};
}

class Namespace {
 public:
  Namespace(VfsState& state, AttributeView& attributes, KernelCacheImpl& kernel_cache, Durability& durability)
      : state_(state), attributes_(attributes), kernel_cache_(kernel_cache), durability_(durability) {}

  // See Vfs.
  Result<Entry> Lookup(const Caller&, InodeId parent, std::string_view name);
  void Forget(InodeId inode, uint64_t count);
  Result<Entry> MkNod(const Caller&, InodeId parent, std::string_view name, uint32_t mode, uint32_t rdev);
  Result<Entry> MkDir(const Caller&, InodeId parent, std::string_view name, uint32_t mode);
  Result<Entry> Symlink(const Caller&, InodeId parent, std::string_view name, std::string_view target);
  Result<Entry> Link(const Caller&, InodeId inode, InodeId parent, std::string_view name);
  Status Unlink(const Caller&, InodeId parent, std::string_view name);
  Status RmDir(const Caller&, InodeId parent, std::string_view name);
  Status Rename(const Caller&, InodeId parent, std::string_view name, InodeId new_parent,
                std::string_view new_name, meta::RenameKind mode);
  Result<std::string> ReadLink(InodeId inode);
  void NoteListing(const Caller& caller, InodeId dir, HandleId handle);
  Status ReadDir(InodeId inode, uint64_t cookie, bool attributes,
                 const std::function<bool(const DirEntry&)>& visit, bool accessed);

  // Call after creating an inode under a name. `flags` are those of open(2).
  NodeRef NoteCreated(const Caller& caller, const meta::Inode& inode, InodeId parent, std::string_view name,
                      int flags);
  // Call after removing a link to the inode.
  void AfterUnlink(const meta::Inode& inode);
  void PurgeOrphan(InodeId inode);
  void ChargeOrphan(InodeId file);  // Makes an open file without a name count against its quotas.
  Status CheckNotVirtualName(InodeId parent, std::string_view name);

 private:
  Result<Entry> CreateEntry(const Caller& caller, const meta::CreateOp& request);
  // Call before the file gets a new name. Refuses a damaged file. With `flush`, commits its data first.
  Status PrepareToPublish(InodeId inode, bool flush);
  Status PrepareToPublishTree(InodeId top);
  Status PrepareRename(const meta::RenameOp& rename);
  // Brings everything that the rename moves into the mount, and into the order of the rename's copyset.
  Status CollectRenamedChanges(const meta::RenameOp& rename, bool spans_partitions);
  // Runs `publish`, again if it has failed because operations were lost before its mutation was ordered.
  template <typename F>
  auto RetryAfterLoss(F publish) {
    for (;;) {
      const uint64_t losses = nodes_.loss_count();
      auto result =
          publish([&] { return nodes_.loss_count() == losses || InjectedBug("rename_races_with_loss"); });
      if (result || result.error().code() != Code::kFenced || nodes_.loss_count() == losses) return result;
    }
  }
  // Returns the virtual file that the name refers to, if any. With `bounded`, it does not wait for
  // unreachable metaservers.
  std::optional<VirtualFile> VirtualFileOf(InodeId parent, std::string_view name, bool bounded);

  VfsState& state_;
  AttributeView& attributes_;
  KernelCacheImpl& kernel_cache_;
  Durability& durability_;
  client::MetaClient& meta_ = state_.meta;
  NodeTable& nodes_ = state_.nodes;
  data::DataCache& data_ = state_.data;
};

}  // namespace curvefs::vfs
