// VfsImpl: namespace operations and directories.
#include <algorithm>

#include "meta/ops/protection.h"
#include "vfs/vfs_core.h"

namespace curvefs::vfs {
namespace {

constexpr uint32_t kFirstPage = 64;  // Entries per listing request. Doubles up to kLastPage.
constexpr uint32_t kLastPage = 1024;

meta::RenameKind KindOf(RenameMode mode) {
  switch (mode) {
    case RenameMode::kReplace:
      return meta::RenameKind::kReplace;
    case RenameMode::kNoReplace:
      return meta::RenameKind::kNoReplace;
    case RenameMode::kExchange:
      return meta::RenameKind::kExchange;
    case RenameMode::kWhiteoutNoReplace:
      return meta::RenameKind::kWhiteoutNoReplace;
    case RenameMode::kWhiteout:
      return meta::RenameKind::kWhiteout;
  }
  return meta::RenameKind::kReplace;
}

meta::CreateOp NewInode(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode) {
  return {.parent = parent,
          .name = name,
          .mode = mode,
          .uid = caller.uid,
          .gid = caller.gid,
          .umask = caller.umask};
}

}  // namespace

Result<Entry> VfsImpl::Lookup(const Caller&, InodeId parent, std::string_view name) {
  Core& c = *core_;
  c.Count(Call::kLookup);
  if (const auto file = c.VirtualFileOf(parent, name, /*bounded=*/true)) {
    if (VirtualFiles::IsControl(VirtualFiles::IdOf(*file)) && !c.control.enabled())
      return Fail(Code::kNotFound);
    ASSIGN_OR_RETURN(meta::Inode inode, c.virtuals.Get(VirtualFiles::IdOf(*file)));
    c.refs.AddLookup(inode.id);
    return Entry{std::move(inode), false};
  }
  if (name == "." || name == "..") {  // The kernel looks these up to resolve an NFS file handle.
    ASSIGN_OR_RETURN(meta::Inode inode, c.meta.GetInode(parent));
    if (inode.nlink == 0) return Fail(Code::kNotFound);
    if (name == "..") {
      if (!inode.is_dir()) return Fail(Code::kNotDirectory);
      ASSIGN_OR_RETURN(inode, c.meta.GetInode(inode.parent));
    }
    return c.MakeEntry(std::move(inode), true);
  }
  const bool dirty = c.AnyDirty();
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.Lookup(parent, name));
  Entry entry = c.MakeEntry(std::move(inode), dirty);
  entry.cacheable = !c.trash.IsTrashDirectory(parent) && !c.trash.IsName(parent, name);
  return entry;
}

bool VfsImpl::MayAppearExternally(InodeId parent, std::string_view name) {
  return core_->trash.IsName(parent, name) || core_->trash.IsTrashDirectory(parent);
}

void VfsImpl::Forget(InodeId inode, uint64_t count) {
  Core& c = *core_;
  if (c.meta.shared()) c.pages.Forget(inode);
  if (c.refs.DropLookups(inode, count)) c.PurgeOrphan(inode);
}

Result<Entry> VfsImpl::MkNod(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode,
                             uint32_t rdev) {
  Core& c = *core_;
  c.Count(Call::kMkNod);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  auto request = NewInode(caller, parent, name, mode);
  if ((request.mode & S_IFMT) == 0) request.mode |= S_IFREG;
  request.rdev = rdev;
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.Execute(request));
  return c.MakeEntry(std::move(inode), false);
}

Result<Entry> VfsImpl::MkDir(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode) {
  Core& c = *core_;
  c.Count(Call::kMkDir);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  if (name == kTrashName) {  // meta::Create exempts this name, for the sake of the trash.
    ASSIGN_OR_RETURN(const meta::Inode dir, c.meta.GetInode(parent));
    RETURN_IF_ERROR(meta::CheckNotImmutable(dir));
  }
  ASSIGN_OR_RETURN(meta::Inode inode,
                   c.meta.Execute(NewInode(caller, parent, name, S_IFDIR | (mode & 07777))));
  return c.MakeEntry(std::move(inode), false);
}

Result<Entry> VfsImpl::Symlink(const Caller& caller, InodeId parent, std::string_view name,
                               std::string_view target) {
  Core& c = *core_;
  c.Count(Call::kSymlink);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  auto request = NewInode(caller, parent, name, S_IFLNK | 0777);
  request.symlink = target;
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.Execute(request));
  return c.MakeEntry(std::move(inode), false);
}

Result<Entry> VfsImpl::Link(const Caller&, InodeId inode, InodeId parent, std::string_view name) {
  Core& c = *core_;
  c.Count(Call::kLink);
  RETURN_IF_ERROR(c.CheckWritable(inode));
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  // Programs publish a complete O_TMPFILE file by linking it, and can close it only afterward. Commit the
  // data first, so that other mounts never find the name without it.
  if (c.meta.shared() && c.refs.IsOrphan(inode)) {
    const uint64_t lost = c.meta.LostWriteCount();
    RETURN_IF_ERROR(c.FlushFirst(inode));
    if (c.meta.LostWriteCount() != lost)
      return Fail(Code::kIo, "the file's data may have been lost; see the mount's log");
  }
  const bool dirty = c.AnyDirty();
  ASSIGN_OR_RETURN(meta::Inode linked, c.meta.Execute(meta::LinkOp{inode, parent, name}));
  if (linked.nlink == 1) {
    c.refs.ClearOrphan(inode);
    // Data written while the file was unlinked now counts toward quotas.
    if (c.meta.tracks_usage()) (void)c.meta.AnnounceLength(inode, c.data.DirtyEnd(inode), /*exactly=*/false);
  }
  return c.MakeEntry(std::move(linked), dirty);
}

Status VfsImpl::Unlink(const Caller&, InodeId parent, std::string_view name) {
  Core& c = *core_;
  c.Count(Call::kUnlink);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  ASSIGN_OR_RETURN(meta::Inode inode, c.trash.Remove(parent, [&](InodeId trash) {
    return c.meta.Execute(meta::UnlinkOp{parent, name, trash});
  }));
  c.AfterUnlink(inode);
  return Status();
}

Status VfsImpl::RmDir(const Caller&, InodeId parent, std::string_view name) {
  Core& c = *core_;
  c.Count(Call::kRmDir);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  ASSIGN_OR_RETURN(meta::Inode inode, c.trash.Remove(parent, [&](InodeId trash) {
    return c.meta.Execute(meta::RemoveDirectoryOp{parent, name, trash});
  }));
  c.AfterUnlink(inode);
  return Status();
}

Status VfsImpl::Rename(const Caller& caller, InodeId parent, std::string_view name, InodeId new_parent,
                       std::string_view new_name, RenameMode mode) {
  Core& c = *core_;
  c.Count(Call::kRename);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  RETURN_IF_ERROR(c.CheckNotVirtualName(new_parent, new_name));
  // Programs replace a file by writing a new one and renaming it, often without fsync. Commit the data before
  // the rename, so that a crash leaves the old file or the new one, never an empty one.
  if (c.AnyDirty()) {
    const uint64_t lost = c.meta.LostWriteCount();
    auto source = c.meta.Lookup(parent, name);
    if (source && source->is_file()) {
      RETURN_IF_ERROR(c.appender.Store(source->id));
      // Deferred data keeps its place in the order of operations unless the store fails. That is not enough
      // for a rename that destroys the old data.
      const bool deferred = c.data.IsDirty(source->id) && c.meta.IsDelegated(source->id) &&
                            !c.meta.Lookup(new_parent, new_name) && c.TryDefer(source->id);
      if (!deferred) RETURN_IF_ERROR(c.FlushFirst(source->id));
      if (c.meta.shared() && c.meta.LostWriteCount() != lost)
        return {Code::kIo, "the file's data may have been lost; see the mount's log"};
    }
  }
  meta::RenameOp request{.parent = parent,
                         .name = name,
                         .new_parent = new_parent,
                         .new_name = new_name,
                         .kind = KindOf(mode),
                         .uid = caller.uid,
                         .gid = caller.gid};
  ASSIGN_OR_RETURN(auto reply, c.trash.Remove(new_parent, [&](InodeId trash) {
    request.trash = trash;
    return c.meta.Execute(request);
  }));
  if (reply.replaced) c.AfterUnlink(*reply.replaced);
  return Status();
}

Result<std::string> VfsImpl::ReadLink(InodeId id) {
  Core& c = *core_;
  c.Count(Call::kReadLink);
  ASSIGN_OR_RETURN(meta::Inode inode, c.Attributes(id));
  if (!inode.is_symlink()) return Fail(Code::kInvalid);
  c.UpdateAtime(inode);
  return std::move(inode.symlink);
}

Result<Opened> VfsImpl::OpenDir(InodeId id) {
  Core& c = *core_;
  c.Count(Call::kOpenDir);
  ASSIGN_OR_RETURN(const meta::Inode inode, c.meta.OpenInode(id));
  if (inode.is_dir()) return c.MakeOpened(id, 0);
  c.meta.NoteClosed(id);
  return Fail(Code::kNotDirectory);
}

void VfsImpl::ReleaseDir(InodeId inode, HandleId handle) {
  Release(inode, handle);
}

Status VfsImpl::ReadDir(InodeId id, uint64_t cookie, bool attributes,
                        const std::function<bool(const DirEntry&)>& visit, bool accessed) {
  Core& c = *core_;
  c.Count(Call::kReadDir);
  if (cookie < meta::kMaxReservedCookie) {
    ASSIGN_OR_RETURN(meta::Inode dir, c.meta.GetInode(id));
    if (!dir.is_dir()) return Code::kNotDirectory;
    if (cookie == 0) {
      if (accessed && c.options.dir_atime) c.UpdateAtime(dir);
      if (!visit({".", id, S_IFDIR >> 12, 1, nullptr})) return Status();
    }
    if (!visit({"..", dir.parent ? dir.parent : id, S_IFDIR >> 12, 2, nullptr})) return Status();
    cookie = meta::kMaxReservedCookie;
  }
  const bool in_trash = c.trash.IsTrashDirectory(id);
  for (uint32_t page = kFirstPage;; page = std::min(page * 2, kLastPage)) {
    const bool dirty = c.AnyDirty();
    ASSIGN_OR_RETURN(auto listed, c.meta.Execute(meta::ReadDirOp{id, cookie, page, attributes,
                                                                 /*skip_delegated_inodes=*/true}));
    for (auto& l : listed) {
      DirEntry e{l.name, l.dentry.inode, l.dentry.type, l.cookie, nullptr};
      Entry entry;
      if (l.inode.id && attributes) {
        entry = c.MakeEntry(std::move(l.inode), dirty);
        entry.cacheable = !in_trash && !c.trash.IsName(id, l.name);
        e.entry = &entry;
      }
      if (!visit(e)) {
        if (e.entry != nullptr) Forget(l.dentry.inode, 1);
        return Status();
      }
      cookie = l.cookie;
    }
    if (listed.size() < page) return Status();
  }
}

Status VfsImpl::FsyncDir(InodeId inode, HandleId handle) {
  Core& c = *core_;
  c.Count(Call::kFsyncDir);
  if (c.options.read_only) return Status();
  // The kernel does not forward sync(2) or syncfs(2) to FUSE, so an fsync of the root serves that purpose.
  return inode == c.meta.root() ? SyncFs() : c.SyncMeta(handle);
}

}  // namespace curvefs::vfs
