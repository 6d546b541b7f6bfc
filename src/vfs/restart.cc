// VfsImpl: support for replacing the process of a mount while files are open.
#include "vfs/vfs_core.h"

namespace curvefs::vfs {

void VfsImpl::SkipHandles(HandleId next) {
  core_->files.SkipTo(next);
}

Result<meta::Inode> VfsImpl::Reopen(InodeId id, HandleId handle, int flags) {
  Core& c = *core_;
  if (VirtualFiles::IsControl(id)) return Fail(Code::kStale, "the command ended with the previous process");
  const bool is_virtual = VirtualFiles::IsVirtual(id);
  ASSIGN_OR_RETURN(meta::Inode inode, is_virtual ? c.virtuals.Get(id) : c.meta.OpenInode(id));
  c.refs.AddOpen(id, (flags & O_ACCMODE) != O_RDONLY);
  c.files.Add(id, flags, c.Losses(), handle);
  // An append-only file can be opened for writing only with O_APPEND, so other handles predate the flag.
  c.files.Find(handle)->append_only = (inode.flags & meta::kAppendOnly) != 0 && (flags & O_APPEND) != 0;
  if (is_virtual) {
    const bool stats = id == VirtualFiles::IdOf(VirtualFile::kStats);
    c.files.Find(handle)->content = BufferSlice::CopyOf(stats ? StatsText() : c.options.config_text);
  } else if (inode.is_file() && c.meta.shared()) {
    // The version of the kernel's pages is unknown.
    (void)c.pages.Open(inode, handle);
    c.pages.ConfirmOpen(id, handle);
    c.pages.Invalidate(id);
  }
  if (inode.nlink == 0 && !IsSnapshotInode(id)) CURVEFS_CHECK(!c.refs.MarkOrphan(id));
  return inode;
}

std::vector<InodeId> VfsImpl::FilesWithUnstoredWrites() {
  Core& c = *core_;
  std::vector<InodeId> found;
  for (const auto& file : c.files.Writable()) {
    const InodeId id = file->inode;
    if (VirtualFiles::IsVirtual(id)) continue;
    // The errors are checked last, because a failed flush turns cached data into an error.
    if (!c.appender.Store(id).ok() || c.data.IsDirty(id) || c.data.DirtyEnd(id) > 0 ||
        file->write_error != Code::kOk || file->losses_reported != c.Losses() || !c.meta.CheckLocks(id).ok())
      found.push_back(id);
  }
  return found;
}

uint64_t VfsImpl::CachedLength(InodeId inode) {
  return core_->data.DirtyEnd(inode);
}

Status VfsImpl::SyncMetadata() {
  Core& c = *core_;
  if (c.options.read_only) return {};
  const uint64_t losses = c.Losses();
  RETURN_IF_ERROR(c.meta.Sync());
  if (c.Losses() == losses) return {};
  return {Code::kIo, "acknowledged writes or metadata changes were lost; see the mount's log"};
}

Status VfsImpl::CheckLossesReported() {
  Core& c = *core_;
  if (!c.meta.shared() || c.lost_writes_reported >= c.meta.LostWriteCount()) return {};
  return {Code::kIo,
          "acknowledged operations were lost, and no fsync has reported it yet; see the mount's log, then "
          "run 'sync' on the mount point to clear the error"};
}

bool VfsImpl::HoldsAdvisoryLock(InodeId inode) {
  if (VirtualFiles::IsVirtual(inode)) return false;
  const auto is_advisory = [](const meta::FileLock& held) { return held.kind != meta::LockKind::kAppend; };
  return core_->meta.HoldsLock(inode, is_advisory) || core_->meta.HasLostLock(inode) ||
         core_->meta.CheckLocks(inode).code() == Code::kFenced;
}

}  // namespace curvefs::vfs
