#include "client/features/snapshots/clone_tree.h"

#include <map>
#include <ranges>
#include <thread>

#include "client/data/data_cache.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/printable.h"
#include "meta/model/acl.h"

namespace curvefs::fs {
namespace {

constexpr uint32_t kClonePageEntries = 1'000;
constexpr size_t kCloneThreads = 8;

// Each directory is created in the partition of its source, where the reference counts of its files are. Most
// entries are then copied in pages with CloneEntries, and the rest with ordinary operations.
class TreeCloner {
 public:
  TreeCloner(client::SnapshotMeta& meta, client::SnapshotClient& client, data::DataCache& data,
             const std::function<Status(uint64_t)>& progress)
      : meta_(meta), client_(client), data_(data), progress_(progress) {}

  Result<uint64_t> Run(InodeId source, InodeId parent, const std::string& name) {
    ASSIGN_OR_RETURN(const meta::Inode top, meta_.GetInode(source));
    RETURN_IF_ERROR(CopyEntry(top, parent, name));
    {
      std::vector<std::jthread> threads;
      for (size_t i = 0; i < kCloneThreads; ++i) threads.emplace_back([this] { Work(); });
    }
    RETURN_IF_ERROR(CopyForeignData());
    const MutexLock lock(mu_);
    RETURN_IF_ERROR(failure_);
    return inodes_;
  }

  // The copy of the source, or 0 if it has not been created.
  InodeId top() const { return top_; }

 private:
  struct Directory {
    InodeId source, copy;
  };

  void Work() {
    for (;;) {
      Directory next;
      {
        const MutexLock lock(mu_);
        while (pending_.empty() && busy_ > 0 && failure_.ok()) changed_.Wait(mu_);
        if (pending_.empty() || !failure_.ok()) return;
        next = pending_.back();
        pending_.pop_back();
        ++busy_;
      }
      const Status s = CopyDirectory(next);
      const MutexLock lock(mu_);
      if (failure_.ok()) failure_ = s;
      --busy_;
      changed_.NotifyAll();
    }
  }

  Status NoteCopied(uint64_t inodes, const std::vector<Directory>& directories) {
    const MutexLock lock(mu_);
    pending_.insert(pending_.end(), directories.begin(), directories.end());
    changed_.NotifyAll();
    RETURN_IF_ERROR(failure_);
    return progress_(inodes_ += inodes);
  }

  Status NoteForeignData(InodeId copy, uint64_t length) {
    ASSIGN_OR_RETURN(const auto extents, meta_.GetChunkRecords(copy, 0, length));
    const uint64_t chunk_size = client_.context().chunk_size;
    const MutexLock lock(mu_);
    for (const meta::ChunkRecord& extent : extents) {
      if (extent.is_foreign())
        foreign_[{copy, static_cast<uint32_t>(extent.offset / chunk_size)}] += extent.len;
    }
    return {};
  }

  // The owner of an imported object can delete it, so the copy must not share it.
  Status CopyForeignData() {
    constexpr uint64_t kBatchChunks = 1'024, kBatchBytes = 1 << 30;
    for (;;) {
      RETURN_IF_ERROR(NoteCopied(0, {}));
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
        if (!s.ok()) return {s.code(), fmt::format("failed to copy imported data: {}", s)};
      }
    }
  }

  Status CopyDirectory(const Directory& dir) {
    ASSIGN_OR_RETURN(const auto origin, meta_.OriginOf(dir.source));
    bool times_changed = false;
    for (uint64_t cookie = 0;;) {
      ASSIGN_OR_RETURN(auto page, meta_.List(dir.source, cookie, kClonePageEntries, /*with_inodes=*/false));
      const bool last = page.size() < kClonePageEntries;
      if (!last) cookie = page.back().cookie;
      // The copy may be inside its source.
      std::erase_if(page, [&](const meta::DirEntry& e) { return e.dentry.inode == top_; });
      for (std::span<const meta::DirEntry> left(page); !left.empty();) {
        ASSIGN_OR_RETURN(const size_t copied, CopyPage(left, origin.snapshot, dir.copy, &times_changed));
        left = left.subspan(copied);
      }
      if (last) break;
    }
    if (!times_changed) return {};
    const auto source = meta_.GetInode(dir.source);
    return source ? CopyAttributes(*source, dir.copy) : Status();
  }

  // Returns the number of entries that it has processed.
  Result<size_t> CopyPage(std::span<const meta::DirEntry> page, SnapshotId snapshot, InodeId parent,
                          bool* times_changed) {
    proto::CloneEntriesRequest request;
    request.set_parent_inode_id(parent.value);
    request.set_snapshot_id(snapshot.value);
    for (const meta::DirEntry& entry : page) {
      ASSIGN_OR_RETURN(const auto origin, meta_.OriginOf(entry.dentry.inode));
      auto& wanted = *request.add_entry();
      wanted.set_name(entry.name);
      wanted.set_inode_id(origin.inode.value);
    }
    ASSIGN_OR_RETURN(const auto response, client_.CloneEntries(std::move(request)));
    const auto count = static_cast<size_t>(response.inode_id_size());
    if (count == 0 || count > page.size())
      return Fail(Code::kIo, "malformed CloneEntries reply from the metaserver");
    std::vector<Directory> directories;
    uint64_t inodes = 0;
    for (size_t i = 0; i < count; ++i) {
      const meta::Dentry& dentry = page[i].dentry;
      if (const InodeId copy(response.inode_id(static_cast<int>(i))); copy) {
        ++inodes;
        if (dentry.type == S_IFDIR >> 12) directories.push_back({dentry.inode, copy});
        continue;
      }
      const auto source = meta_.GetInode(dentry.inode);
      if (!source && source.error().code() == Code::kNotFound) continue;  // It has just been deleted.
      RETURN_IF_ERROR(source ? CopyEntry(*source, parent, page[i].name) : source.error());
      *times_changed = true;
    }
    RETURN_IF_ERROR(NoteCopied(inodes, directories));
    return count;
  }

  Status CopyEntry(const meta::Inode& source, InodeId parent, const std::string& name) {
    if (source.is_dir() || source.nlink <= 1) {
      const auto copy = CopyInode(source, parent, name);
      return StatusOnly(copy);
    }
    const MutexLock lock(links_mu_);
    InodeId& copy = links_[source.id];
    if (copy) {
      const auto linked = meta_.Execute(meta::LinkOp{copy, parent, name});
      return StatusOnly(linked);
    }
    ASSIGN_OR_RETURN(copy, CopyInode(source, parent, name));
    return {};
  }

  Result<InodeId> CopyInode(const meta::Inode& source, InodeId parent, const std::string& name) {
    ASSIGN_OR_RETURN(const auto origin, meta_.OriginOf(source.id));
    meta::CreateOp op{.parent = parent,
                      .name = name,
                      .mode = source.mode & (S_IFMT | 0700),
                      .uid = source.uid,
                      .gid = source.gid,
                      .rdev = source.rdev,
                      .symlink = source.symlink};
    if (source.is_symlink()) op.mode = source.mode;
    ASSIGN_OR_RETURN(const meta::Inode copy,
                     source.is_dir() ? meta_.CreateIn(PartitionOf(origin.inode), op) : meta_.Execute(op));
    if (!top_) top_ = copy.id;
    for (uint64_t at = 0; source.is_file() && at < source.length;) {
      const auto cloned = meta_.Execute(meta::CloneRangeOp{
          .from = source.id, .from_offset = at, .to = copy.id, .to_offset = at, .len = source.length - at});
      if (!cloned && cloned.error().code() == Code::kInvalid)
        return Fail(Code::kBusy,
                    fmt::format("the file '{}' was truncated during the copy; clone from a snapshot",
                                ToPrintable(name)));
      if (!cloned) return Fail(cloned.error());
      at += cloned->bytes;
    }
    if (source.is_file() && source.length > 0) RETURN_IF_ERROR(NoteForeignData(copy.id, source.length));
    RETURN_IF_ERROR(CopyXattrs(source, copy));
    RETURN_IF_ERROR(CopyAttributes(source, copy.id));
    RETURN_IF_ERROR(NoteCopied(
        1, source.is_dir() ? std::vector<Directory>{{source.id, copy.id}} : std::vector<Directory>()));
    return copy.id;
  }

  Status CopyXattrs(const meta::Inode& source, const meta::Inode& copy) {
    for (const std::string_view inherited :
         {std::string_view(meta::kAclAccess), std::string_view(meta::kAclDefault)}) {
      if ((copy.flags & meta::kHasXattrs) == 0) break;
      if (const auto removed = meta_.Execute(meta::RemoveXattrOp{copy.id, inherited}); !removed)
        return removed.error();
    }
    if ((source.flags & meta::kHasXattrs) == 0) return {};
    ASSIGN_OR_RETURN(const std::string names, meta_.Execute(meta::ListXattrsOp{source.id}));
    for (const auto part : names | std::views::split('\0')) {
      const std::string_view name(part.begin(), part.end());
      if (name.empty()) continue;
      ASSIGN_OR_RETURN(const std::string value, meta_.Execute(meta::GetXattrOp{source.id, name}));
      if (const auto set = meta_.Execute(meta::SetXattrOp{copy.id, name, value}); !set) return set.error();
    }
    return {};
  }

  // The group comes first, because changing it clears the set-id bits.
  Status CopyAttributes(const meta::Inode& source, InodeId copy) {
    ASSIGN_OR_RETURN(const meta::Inode current, meta_.GetInode(copy));
    if (current.gid != source.gid) {
      if (const auto set = meta_.Execute(meta::SetAttrOp{.inode = copy, .gid = source.gid}); !set)
        return set.error();
    }
    meta::SetAttrOp op{.inode = copy, .atime = source.atime, .mtime = source.mtime};
    if (!source.is_symlink()) op.mode = source.mode & 07777;
    const auto set = meta_.Execute(op);
    return StatusOnly(set);
  }

  client::SnapshotMeta& meta_;
  client::SnapshotClient& client_;
  data::DataCache& data_;
  const std::function<Status(uint64_t)>& progress_;
  InodeId top_;     // Set before the threads start.
  Mutex links_mu_;  // Held while a file with several names is copied. Acquired before `mu_`.
  std::map<InodeId, InodeId> links_ CURVEFS_GUARDED_BY(links_mu_);
  Mutex mu_;
  CondVar changed_;
  std::vector<Directory> pending_ CURVEFS_GUARDED_BY(mu_);
  std::map<data::ChunkKey, uint64_t> foreign_ CURVEFS_GUARDED_BY(mu_);  // The bytes to copy in each chunk.
  size_t busy_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t inodes_ CURVEFS_GUARDED_BY(mu_) = 0;
  Status failure_ CURVEFS_GUARDED_BY(mu_);
};

// Removes an entry and everything below it, without the trash.
Status RemoveCopy(client::MetaClient& meta, InodeId top_parent, const std::string& top_name) {
  for (std::vector<std::pair<InodeId, std::string>> stack{{top_parent, top_name}}; !stack.empty();) {
    const auto [parent, name] = stack.back();
    ASSIGN_OR_RETURN(const meta::Inode inode, meta.Lookup(parent, name));
    if (inode.is_dir() && inode.length > 0) {
      ASSIGN_OR_RETURN(const auto page, meta.List(inode.id, 0, kClonePageEntries, /*with_inodes=*/false));
      for (const meta::DirEntry& entry : page) stack.emplace_back(inode.id, entry.name);
      if (!page.empty()) continue;
    }
    ASSIGN_OR_RETURN(const meta::Inode removed, inode.is_dir()
                                                    ? meta.Execute(meta::RemoveDirectoryOp{parent, name})
                                                    : meta.Execute(meta::UnlinkOp{parent, name}));
    if (removed.nlink == 0) meta.ReleaseOrphan(removed.id);
    stack.pop_back();
  }
  return {};
}

}  // namespace

Result<uint64_t> CloneTree(client::SnapshotMeta& meta, client::SnapshotClient& client, vfs::Vfs& vfs,
                           InodeId source, InodeId parent, const std::string& name,
                           const std::function<Status(uint64_t)>& progress) {
  if (source == kSnapshotsDirectory)
    return Fail(Code::kInvalid, "give one snapshot, not the directory of all");
  RETURN_IF_ERROR(vfs.SyncFs());
  const uint64_t losses = vfs.CountLosses();
  TreeCloner cloner(meta, client, vfs.admin().data(), progress);
  const Result<uint64_t> inodes = cloner.Run(source, parent, name);
  if (const Status s = inodes || !cloner.top() ? Status() : RemoveCopy(meta, parent, name); !s.ok())
    LogWarning("failed to remove an incomplete clone", {{"name", name}, {"error", s}});
  vfs.kernel_cache().NoteExternalChange(parent, name);
  if (inodes) RETURN_IF_ERROR(vfs.SyncMetadata(losses));
  return inodes;
}

}  // namespace curvefs::fs
