#include <algorithm>
#include <set>

#include "client/vfs/vfs_impl.h"
#include "common/base/format.h"
#include "meta/model/extents.h"

namespace curvefs::vfs {

Result<ReadCost> Admin::CostOfReading(InodeId id) {
  VfsState& state = vfs_.state_;
  ASSIGN_OR_RETURN(meta::Inode inode, state.meta.GetInode(id));
  ReadCost cost;
  if (!inode.is_file()) return cost;
  std::set<ObjectId> objects;
  for (uint64_t at = 0; at < inode.length;) {
    // Skip holes, because a sparse file can have a huge number of chunks.
    auto data = state.data.SeekData(id, at, inode.length);
    if (!data) {
      if (data.error().code() == Code::kNoSuchExtent) break;
      return Fail(data.error());
    }
    const uint64_t begin = *data / state.layout.chunk_size * state.layout.chunk_size;
    const uint64_t n = std::min(state.layout.chunk_size, inode.length - begin);
    ASSIGN_OR_RETURN(auto records, state.meta.GetChunkRecords(id, begin, n));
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
    at = begin + state.layout.chunk_size;
  }
  cost.objects = objects.size();
  return cost;
}

void Admin::SetTrashRetention(Duration retention) {
  if (!vfs_.state_.options.read_only) vfs_.state_.deletions.SetRetention(retention);
}

Duration Admin::trash_retention() const {
  return vfs_.state_.deletions.retention();
}

Status Admin::Compact(InodeId id, const std::function<bool(uint64_t)>& proceed) {
  VfsState& state = vfs_.state_;
  RETURN_IF_ERROR(state.CheckWritable(id));
  ASSIGN_OR_RETURN(meta::Inode inode, state.meta.GetInode(id));
  if (!inode.is_file()) return {};
  RETURN_IF_ERROR(vfs_.durability_.Flush(*state.nodes.Activate(id), false, /*for_writer=*/false));
  ASSIGN_OR_RETURN(inode, state.meta.GetInode(id));
  for (uint64_t at = 0; at < inode.length;) {
    if (proceed && !proceed(at)) return Code::kInterrupted;
    auto data = state.data.SeekData(id, at, inode.length);
    if (!data) return data.error().code() == Code::kNoSuchExtent ? Status() : data.error();
    const uint64_t chunk = *data / state.layout.chunk_size;
    RETURN_IF_ERROR(state.data.Compact(id, static_cast<uint32_t>(chunk)));
    at = (chunk + 1) * state.layout.chunk_size;
  }
  return {};
}

Result<client::DirUsage> Admin::DirectoryUsage(InodeId dir) {
  VfsState& state = vfs_.state_;
  const bool first = !state.meta.quotas().tracks_usage();
  RETURN_IF_ERROR(state.meta.quotas().TrackUsage());
  // Data that was written before usage tracking began is counted only once it is stored. A shared file system
  // counts stored data only, so a failed flush does not make its result wrong.
  if (first && !state.options.read_only) {
    Status flushed = vfs_.durability_.FlushAll();
    if (!flushed.ok() && !state.meta.shared()) return Fail(std::move(flushed));
  }
  return state.meta.UsageBelow(dir);
}

data::DataCache& Admin::data() {
  return vfs_.state_.data;
}

void Admin::NoteUnlinked(const meta::Inode& inode) {
  vfs_.names_.AfterUnlink(inode);
}

std::string Admin::StatsText() {
  VfsState& state = vfs_.state_;
  std::string out;
  auto line = [&out](std::string_view name, uint64_t value) {
    out.append(name);
    out += fmt::format(" {}\n", value);
  };
  for (size_t i = 0; i < kOperationNames.size(); ++i) {
    line("vfs_calls_" + std::string(kOperationNames[i]), state.calls[i].load(std::memory_order_relaxed));
  }
  line("vfs_bytes_read", state.bytes_read.load(std::memory_order_relaxed));
  line("vfs_bytes_written", state.bytes_written.load(std::memory_order_relaxed));
  line("vfs_inodes_referenced", state.nodes.size());
  line("vfs_lost_paths", state.syncer.ListLosses().size());
  const data::DataCounters& d = state.data.counters();
  line("data_dirty_bytes", state.data.dirty_bytes());
  line("data_flushing_bytes", d.flushing_bytes);
  line("data_read_cache_bytes", state.data.read_cache().bytes());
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
  out += state.meta.StatsText();
  return state.options.stats_text ? out + state.options.stats_text() : out;
}

std::vector<LostPath> Admin::ListLosses(bool find_paths) {
  if (find_paths) vfs_.state_.syncer.LogLosses();
  return vfs_.state_.syncer.ListLosses();
}

// The next process cannot know about locks that this one has lost, so it must not serve their writers.
void Admin::PrepareHandover() {
  for (const NodeRef& node : vfs_.state_.nodes.ListActive()) {
    if (!node->HasWriters() || VirtualFiles::IsVirtual(node->id) || !vfs_.state_.meta.HasLostLock(node->id))
      continue;
    node->RevokeWriters();
  }
}

}  // namespace curvefs::vfs
