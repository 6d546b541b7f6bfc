#include <algorithm>
#include <set>

#include "client/vfs/vfs_core.h"
#include "common/base/format.h"
#include "meta/model/extents.h"

namespace curvefs::vfs {

Result<ReadCost> Admin::CostOfReading(InodeId id) {
  VfsCore& c = *core_;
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

void Admin::SetTrashRetention(Duration retention) {
  if (!core_->options.read_only) core_->deletions.SetRetention(retention);
}

Duration Admin::trash_retention() const {
  return core_->deletions.retention();
}

Status Admin::Compact(InodeId id, const std::function<bool(uint64_t)>& proceed) {
  VfsCore& c = *core_;
  RETURN_IF_ERROR(c.CheckWritable(id));
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.GetInode(id));
  if (!inode.is_file()) return {};
  RETURN_IF_ERROR(c.Flush(*c.nodes.Activate(id), false, /*for_writer=*/false));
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

Result<client::DirUsage> Admin::DirectoryUsage(InodeId dir) {
  VfsCore& c = *core_;
  const bool first = !c.meta.quotas().tracks_usage();
  RETURN_IF_ERROR(c.meta.quotas().TrackUsage());
  // Data that was written before usage tracking began is counted only once it is stored. A shared file system
  // counts stored data only, so a failed flush does not make its result wrong.
  if (first && !c.options.read_only) {
    Status flushed = c.FlushAll();
    if (!flushed.ok() && !c.meta.shared()) return Fail(std::move(flushed));
  }
  return c.meta.UsageBelow(dir);
}

data::DataCache& Admin::data() {
  return core_->data;
}

void Admin::NoteUnlinked(const meta::Inode& inode) {
  core_->AfterUnlink(inode);
}

std::string Admin::StatsText() {
  VfsCore& c = *core_;
  std::string out;
  auto line = [&out](std::string_view name, uint64_t value) {
    out.append(name);
    out += fmt::format(" {}\n", value);
  };
  for (size_t i = 0; i < kOperationNames.size(); ++i) {
    line("vfs_calls_" + std::string(kOperationNames[i]), c.calls[i].load(std::memory_order_relaxed));
  }
  line("vfs_bytes_read", c.bytes_read.load(std::memory_order_relaxed));
  line("vfs_bytes_written", c.bytes_written.load(std::memory_order_relaxed));
  line("vfs_inodes_referenced", c.nodes.size());
  line("vfs_lost_paths", c.syncer.ListLosses().size());
  const data::DataCounters& d = c.data.counters();
  line("data_dirty_bytes", c.data.dirty_bytes());
  line("data_flushing_bytes", d.flushing_bytes);
  line("data_read_cache_bytes", c.data.read_cache().bytes());
  line("data_read_bytes", d.read_bytes);
  line("data_read_hits", d.read_hits);
  line("data_read_misses", d.read_misses);
  line("data_written_bytes", d.written_bytes);
  line("data_flushes", d.flushes);
  line("data_flush_failures", d.flush_failures);
  line("data_objects_put", d.objects_put);
  line("data_inline_records", d.inline_records);
  line("data_compactions", d.compactions);
  line("data_writer_waits", d.waits);
  out += c.meta.StatsText();
  return c.options.stats_text ? out + c.options.stats_text() : out;
}

std::vector<LostPath> Admin::ListLosses(bool find_paths) {
  if (find_paths) core_->syncer.LogLosses();
  return core_->syncer.ListLosses();
}

// The next process cannot know about locks that this one has lost, so it must not serve their writers.
void Admin::PrepareHandover() {
  for (const NodeRef& node : core_->nodes.ListActive()) {
    if (!node->HasWriters() || VirtualFiles::IsVirtual(node->id) || !core_->meta.HasLostLock(node->id))
      continue;
    node->RevokeWriters();
  }
}

}  // namespace curvefs::vfs
