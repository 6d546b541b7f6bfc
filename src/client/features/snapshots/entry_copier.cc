#include "client/features/snapshots/entry_copier.h"

#include <ranges>

#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/wording.h"

namespace curvefs::fs {

Status EntryCopier::CopyEntry(const meta::Inode& source, InodeId parent, const std::string& name,
                              InodeId* copy) {
  if (source.is_dir() || source.nlink <= 1) return CopyInode(source, parent, name, copy);
  const MutexLock lock(links_mu_);
  if (const auto first = links_.find(source.id); first != links_.end()) {
    RETURN_IF_ERROR(StatusOnly(meta_.Execute(meta::LinkOp{first->second, parent, name})));
    *copy = first->second;
    ++added_links_;
    return {};
  }
  RETURN_IF_ERROR(CopyInode(source, parent, name, copy));
  links_[source.id] = *copy;
  return {};
}

Result<EntryCopier::Page> EntryCopier::CopyPage(std::span<const meta::DirEntry> entries, InodeId parent) {
  Page page;
  while (!entries.empty()) {
    proto::CloneEntriesRequest request;
    request.set_parent_inode_id(parent.value);
    for (const meta::DirEntry& entry : entries) {
      ASSIGN_OR_RETURN(const auto origin, meta_.OriginOf(entry.dentry.inode));
      request.set_snapshot_id(origin.snapshot.value);
      auto& wanted = *request.add_entry();
      wanted.set_name(entry.name);
      wanted.set_inode_id(origin.inode.value);
    }
    if (request.snapshot_id() != 0 && client_.confined()) RETURN_IF_ERROR(AddProofs(&request));
    const bool is_live = request.snapshot_id() == 0;
    ASSIGN_OR_RETURN(const auto response, client_.CloneEntries(std::move(request)));
    if (response.inode_id().empty() || response.inode_id_size() > std::ssize(entries))
      return Fail(Code::kIo, "malformed CloneEntries reply from the metaserver");
    for (const uint64_t id : response.inode_id()) {
      const meta::DirEntry& entry = entries.front();
      entries = entries.subspan(1);
      InodeId& copy = page.copies.emplace_back(id);
      if (copy) continue;
      const auto source = meta_.GetInode(entry.dentry.inode);
      if (is_live && !source && source.error().code() == Code::kNotFound)
        continue;  // It has just been deleted.
      RETURN_IF_ERROR(source ? CopyEntry(*source, parent, entry.name, &copy) : source.error());
      page.changed_times = true;
    }
  }
  return page;
}

Status EntryCopier::AddProofs(proto::CloneEntriesRequest* request) {
  std::vector<InodeId> inodes;
  for (const auto& entry : request->entry()) inodes.emplace_back(entry.inode_id());
  ASSIGN_OR_RETURN(auto proofs, meta_.reader().Prove(SnapshotId(request->snapshot_id()), inodes));
  for (size_t i = 0; auto& entry : *request->mutable_entry()) {
    entry.clear_inode_id();
    *entry.mutable_proof() = std::move(proofs[i++]);
  }
  return {};
}

Status EntryCopier::CopyInode(const meta::Inode& source, InodeId parent, const std::string& name,
                              InodeId* copy) {
  ASSIGN_OR_RETURN(const auto origin, meta_.OriginOf(source.id));
  meta::CreateOp op{.parent = parent,
                    .name = name,
                    .mode = source.mode & (S_IFMT | 0700),
                    .uid = source.uid,
                    .gid = source.gid,
                    .rdev = source.rdev,
                    .symlink = source.symlink};
  if (source.is_symlink()) op.mode = source.mode;
  ASSIGN_OR_RETURN(const meta::Inode created,
                   source.is_dir() ? meta_.CreateIn(PartitionOf(origin.inode), op) : meta_.Execute(op));
  *copy = created.id;
  for (uint64_t at = 0; source.is_file() && at < source.length;) {
    const auto cloned = meta_.Execute(meta::CloneRangeOp{
        .from = source.id, .from_offset = at, .to = created.id, .to_offset = at, .len = source.length - at});
    if (!cloned && cloned.error().code() == Code::kInvalid)
      return {Code::kBusy, fmt::format("the file '{}' was truncated during the copy; clone from a snapshot",
                                       ToPrintable(name))};
    if (!cloned) return cloned.error();
    at += cloned->bytes;
  }
  if (source.is_file() && source.length > 0) {
    ASSIGN_OR_RETURN(const auto extents, meta_.GetChunkRecords(created.id, 0, source.length));
    const uint64_t chunk_size = client_.context().chunk_size;
    const MutexLock lock(mu_);
    for (const meta::ChunkRecord& extent : extents) {
      if (extent.is_foreign())
        foreign_[{created.id, static_cast<uint32_t>(extent.offset / chunk_size)}] += extent.len;
    }
  }
  return CopyAttributes(source, created.id);
}

Result<std::map<std::string, std::string>> EntryCopier::ReadXattrs(const meta::Inode& inode) {
  std::map<std::string, std::string> xattrs;
  if ((inode.flags & meta::kHasXattrs) == 0) return xattrs;
  ASSIGN_OR_RETURN(const std::string names, meta_.Execute(meta::ListXattrsOp{inode.id}));
  for (const auto part : names | std::views::split('\0')) {
    const std::string name(part.begin(), part.end());
    if (name.empty()) continue;
    ASSIGN_OR_RETURN(xattrs[name], meta_.Execute(meta::GetXattrOp{inode.id, name}));
  }
  return xattrs;
}

// The owner comes first, because changing it clears the set-id bits and the capabilities.
Status EntryCopier::CopyAttributes(const meta::Inode& source, InodeId copy) {
  ASSIGN_OR_RETURN(meta::Inode current, meta_.GetInode(copy));
  if (current.uid != source.uid || current.gid != source.gid) {
    ASSIGN_OR_RETURN(current,
                     meta_.Execute(meta::SetAttrOp{.inode = copy, .uid = source.uid, .gid = source.gid}));
  }
  ASSIGN_OR_RETURN(auto present, ReadXattrs(current));
  ASSIGN_OR_RETURN(const auto wanted, ReadXattrs(source));
  for (const auto& [name, value] : present) {
    if (!wanted.contains(name)) RETURN_IF_ERROR(StatusOnly(meta_.Execute(meta::RemoveXattrOp{copy, name})));
  }
  for (const auto& [name, value] : wanted) {
    if (!present.contains(name) || present[name] != value)
      RETURN_IF_ERROR(StatusOnly(meta_.Execute(meta::SetXattrOp{copy, name, value})));
  }
  meta::SetAttrOp op{.inode = copy, .atime = source.atime, .mtime = source.mtime};
  if (!source.is_symlink()) op.mode = source.mode & 07777;
  return StatusOnly(meta_.Execute(op));
}

Status EntryCopier::CopyForeignData(const std::function<Status()>& check_cancelled) {
  constexpr uint64_t kBatchChunks = 1'024, kBatchBytes = 1 << 30;
  for (;;) {
    RETURN_IF_ERROR(check_cancelled());
    std::vector<data::ChunkKey> batch;
    {
      const MutexLock lock(mu_);
      for (uint64_t bytes = 0; !foreign_.empty() && batch.size() < kBatchChunks && bytes < kBatchBytes;) {
        const auto next = foreign_.extract(foreign_.begin());
        batch.push_back(next.key());
        bytes += next.mapped();
      }
    }
    if (batch.empty()) return {};
    for (const Status& s : data_.CopyForeign(batch)) {
      if (!s.ok()) return {s.code(), fmt::format("failed to copy imported data: {}", ErrorText(s))};
    }
  }
}

}  // namespace curvefs::fs
