// VfsImpl: administrative operations and hooks for the kernel's caches.
#include <algorithm>
#include <set>

#include "client/vfs/vfs_core.h"
#include "meta/model/extents.h"

namespace curvefs::vfs {

Result<ReadCost> VfsImpl::CostOfReading(InodeId id) {
  Core& c = *core_;
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.GetInode(id));
  ReadCost cost;
  if (!inode.is_file()) return cost;
  std::set<ObjectId> objects;
  for (uint64_t at = 0; at < inode.length;) {
    // Skip holes, because a sparse file can have a huge number of chunks.
    auto data = c.data.SeekData(id, at, inode.length);
    if (!data) {
      if (data.error().code() == Code::kNoSuchExtent) break;
      return Fail(data.error());
    }
    const uint64_t begin = *data / c.layout.chunk_size * c.layout.chunk_size;
    const uint64_t n = std::min(c.layout.chunk_size, inode.length - begin);
    ASSIGN_OR_RETURN(auto records, c.meta.GetChunkRecords(id, begin, n));
    cost.records += records.size();
    const meta::ChunkRecord* last = nullptr;
    uint64_t last_end = 0;  // An offset in the object of `last`.
    for (const meta::Piece& piece : meta::Resolve(records, begin, n)) {
      const meta::ChunkRecord* r = piece.record < 0 ? nullptr : &records[static_cast<size_t>(piece.record)];
      if (r == nullptr || !r->in_object()) {
        last = nullptr;
        continue;
      }
      const uint64_t from = r->object_offset + (piece.offset - r->offset);
      cost.requests += last == nullptr || last->object_id != r->object_id || last_end != from;
      if (objects.insert(r->object_id).second) cost.object_bytes += r->object_size;
      last = r;
      last_end = from + piece.len;
    }
    at = begin + c.layout.chunk_size;
  }
  cost.objects = objects.size();
  return cost;
}

void VfsImpl::SetRemountedReadOnly(bool read_only) {
  core_->remounted_read_only = read_only;
}

bool VfsImpl::remounted_read_only() const {
  return core_->remounted_read_only;
}

void VfsImpl::SetTrashRetention(Duration retention) {
  if (!core_->options.read_only) core_->deletions.SetRetention(retention);
}

Duration VfsImpl::trash_retention() const {
  return core_->deletions.retention();
}

void VfsImpl::WatchNames(std::function<void(InodeId, std::string_view)> watcher) {
  MutexLock lock(core_->name_watcher_mu);
  core_->name_watcher = std::move(watcher);
}

void VfsImpl::NoteExternalChange(InodeId dir, std::string_view name) {
  if (!name.empty()) {
    MutexLock lock(core_->name_watcher_mu);
    if (core_->name_watcher) core_->name_watcher(dir, name);
  }
  core_->NotifyDirectoryChanged(dir);
}

void VfsImpl::WatchDirectories(std::function<void(InodeId)> watcher) {
  MutexLock lock(core_->watcher_mu);
  core_->watcher = std::move(watcher);
}

Duration VfsImpl::AttrTtl(const meta::Inode& inode) {
  if (inode.id == core_->meta.root()) core_->root.Update(inode);
  if (const NodeRef node = inode.is_file() ? core_->nodes.Find(inode.id) : NodeRef()) {
    const auto newer = node->WithPages([&](KernelPages& pages) {
      pages.NoteAttributes(inode);
      return pages.FindStalePages(inode);
    });
    if (newer && !newer->only_appended) return {};  // Forces a GETATTR before the next read.
  }
  // An attribute invalidation blocks on an inode that the kernel is evicting. Inodes that can be evicted at
  // any moment are therefore never cached, and never need one.
  if (VirtualFiles::IsVirtual(inode.id) || inode.nlink == 0) return {};
  return core_->meta.AttrTtl(inode);
}

Duration VfsImpl::NameTtl(InodeId dir, std::string_view name, InodeId inode) {
  return core_->meta.NameTtl(dir, name, inode);
}

void VfsImpl::WatchAttributes(client::AttributeWatcher watcher) {
  core_->meta.WatchAttributes(std::move(watcher));
}

Result<client::DirUsage> VfsImpl::DirectoryUsage(InodeId dir) {
  return core_->UsageOf(dir);
}

Status VfsImpl::Compact(InodeId id, const std::function<bool(uint64_t)>& proceed) {
  Core& c = *core_;
  RETURN_IF_ERROR(c.CheckWritable(id));
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.GetInode(id));
  if (!inode.is_file()) return {};
  RETURN_IF_ERROR(c.Flush(*c.nodes.Activate(id), false));
  ASSIGN_OR_RETURN(inode, c.meta.GetInode(id));
  for (uint64_t at = 0; at < inode.length;) {
    if (proceed && !proceed(at)) return Code::kInterrupted;
    auto data = c.data.SeekData(id, at, inode.length);
    if (!data) return data.error().code() == Code::kNoSuchExtent ? Status() : data.error();
    const uint64_t chunk = *data / c.layout.chunk_size;
    RETURN_IF_ERROR(c.data.Compact(id, static_cast<uint32_t>(chunk)));
    at = (chunk + 1) * c.layout.chunk_size;
  }
  return {};
}

}  // namespace curvefs::vfs
