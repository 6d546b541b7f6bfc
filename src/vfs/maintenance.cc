// What the commands of a mount ask of it, beyond POSIX.
#include <algorithm>
#include <set>

#include "meta/extents.h"
#include "vfs/vfs_core.h"

namespace curvefs::vfs {

Result<ReadCost> Vfs::CostOfReading(InodeId id) {
  Core& c = *core_;
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.GetInode(id));
  ReadCost cost;
  if (!inode.is_file()) return cost;
  std::set<ObjectId> objects;
  for (uint64_t at = 0; at < inode.length;) {
    // Holes are passed over: a file may have more chunks than can be visited.
    auto data = c.data.SeekData(id, at, inode.length);
    if (!data) {
      if (data.error().code() == Code::kNoSuchExtent) break;
      return Fail(data.error());
    }
    const uint64_t begin = *data / c.layout.chunk_size * c.layout.chunk_size;
    const uint64_t n = std::min(c.layout.chunk_size, inode.length - begin);
    ASSIGN_OR_RETURN(auto records, c.meta.Records(id, begin, n));
    cost.records += records.size();
    const meta::ChunkRecord* last = nullptr;
    uint64_t last_end = 0;  // in the last object
    for (const meta::Piece& piece : meta::Resolve(records, begin, n)) {
      const meta::ChunkRecord* r = piece.record < 0 ? nullptr : &records[static_cast<size_t>(piece.record)];
      if (r == nullptr || !r->in_object()) {
        last = nullptr;
        continue;
      }
      const uint64_t from = r->object_offset + (piece.offset - r->offset);
      cost.requests += last == nullptr || last->chunk_id != r->chunk_id || last_end != from;
      if (objects.insert(r->chunk_id).second) cost.object_bytes += r->object_size;
      last = r;
      last_end = from + piece.len;
    }
    at = begin + c.layout.chunk_size;
  }
  cost.objects = objects.size();
  return cost;
}

void Vfs::SetRemountedReadOnly(bool read_only) {
  core_->remounted_read_only = read_only;
}

bool Vfs::remounted_read_only() const {
  return core_->remounted_read_only;
}

void Vfs::KeepTrash(Duration keep) {
  if (!core_->options.read_only) core_->trash.Keep(keep);
}

Result<size_t> Vfs::ExpireTrash(size_t max) {
  Core& c = *core_;
  if (c.remounted_read_only) return size_t{0};
  return c.trash.Expire(max, [&c](const meta::Inode& inode) { c.AfterUnlink(inode); });
}

void Vfs::Watch(std::function<void(InodeId)> watcher) {
  MutexLock lock(core_->watcher_mu);
  core_->watcher = std::move(watcher);
}

Duration Vfs::AttrTtl(const meta::Inode& inode) {
  if (inode.id == core_->meta.root()) core_->root.Update(inode);
  if (inode.is_file()) {
    core_->pages.Told(inode);
    const auto newer = core_->pages.Newer(inode);
    if (newer && !newer->only_appended) return {};  // who reads it must ask first
  }
  // The kernel waits for inodes that go while it is told that attributes have changed: it relies on nothing
  // of those that may.
  if (VirtualFiles::IsVirtual(inode.id) || inode.nlink == 0) return {};
  return core_->meta.AttrTtl(inode);
}

bool Vfs::DentryLeaseHolds(InodeId parent, std::string_view name, InodeId dir) {
  return core_->meta.DentryLeaseHolds(parent, name, dir);
}

void Vfs::WatchAttributes(client::AttributeWatcher watcher) {
  core_->meta.WatchAttributes(std::move(watcher));
}

Result<client::DirUsage> Vfs::DirectoryUsage(InodeId dir) {
  return core_->UsageOf(dir);
}

Status Vfs::Compact(InodeId id, const std::function<bool()>& cancelled) {
  Core& c = *core_;
  RETURN_IF_ERROR(c.CheckWritable(id));
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.GetInode(id));
  if (!inode.is_file()) return {};
  RETURN_IF_ERROR(c.Flush(id, false));
  ASSIGN_OR_RETURN(inode, c.meta.GetInode(id));
  for (uint64_t at = 0; at < inode.length;) {
    if (cancelled && cancelled()) return Code::kInterrupted;
    auto data = c.data.SeekData(id, at, inode.length);
    if (!data) return data.error().code() == Code::kNoSuchExtent ? Status() : data.error();
    const uint64_t chunk = *data / c.layout.chunk_size;
    RETURN_IF_ERROR(c.data.Compact(id, static_cast<uint32_t>(chunk)));
    at = (chunk + 1) * c.layout.chunk_size;
  }
  return {};
}

}  // namespace curvefs::vfs
