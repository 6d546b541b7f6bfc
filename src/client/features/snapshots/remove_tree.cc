#include "client/features/snapshots/remove_tree.h"

#include <ranges>

#include "client/data/parallel_loop.h"
#include "client/features/snapshots/snapshots.h"

namespace curvefs::fs {
namespace {

constexpr uint32_t kRemovalThreads = 7, kEntriesPerRemoval = 1'000;

bool IsSubdirectory(const meta::DirEntry& entry) {
  return entry.dentry.type == S_IFDIR >> 12;
}

// Goes down level by level to remove the files, and up again to remove the directories.
class TreeRemover {
 public:
  TreeRemover(client::MetaClient& meta, client::SnapshotClient& client, const TreeRemoval& how)
      : meta_(meta), client_(client), how_(how) {}

  Result<uint64_t> Empty(InodeId top) {
    top_ = top;
    data::ParallelLoop loop(kRemovalThreads);
    std::vector<std::vector<Directory>> levels{{{top}}};
    while (!levels.back().empty()) {
      std::vector<Directory>&level = levels.back(), next;
      RETURN_IF_ERROR(loop.RunUntilError(level.size(), [&](size_t i) { return Enter(&level[i]); }));
      for (const Directory& dir : level) {
        for (const meta::DirEntry& entry : dir.subdirectories) next.push_back({entry.dentry.inode});
      }
      if (next.empty()) break;
      levels.push_back(std::move(next));
    }
    for (std::vector<Directory>& level : levels | std::views::reverse) {
      RETURN_IF_ERROR(loop.RunUntilError(
          level.size(), [&](size_t i) { return RemoveIfInside(level[i].id, level[i].subdirectories); }));
    }
    return with_snapshots_.load();
  }

  Status Remove(InodeId dir, std::span<const meta::DirEntry> entries) {
    while (how_.removes_entries && !entries.empty()) {
      const auto page = entries.first(std::min<size_t>(entries.size(), kEntriesPerRemoval));
      entries = entries.subspan(page.size());
      std::vector<meta::DirEntry> removed;
      const Status s = RemovePage(dir, page, &removed);
      if (how_.on_removed) how_.on_removed(dir, removed);
      for (const meta::DirEntry& entry : removed) {
        if (!how_.on_removed && entry.inode.nlink == 0) meta_.ReleaseOrphan(entry.inode.id);
      }
      RETURN_IF_ERROR(s);
      const MutexLock lock(mu_);
      removed_ += removed.size();
    }
    const MutexLock lock(mu_);
    return how_.progress(removed_);
  }

 private:
  struct Directory {
    InodeId id;
    std::vector<meta::DirEntry> subdirectories{};
  };

  // A directory may have been moved out of the tree since its parent was listed.
  Result<bool> IsInside(InodeId dir) {
    for (int depth = 0; dir && dir != top_ && dir != kRootInode && depth < meta::kMaxAncestorWalk; ++depth) {
      const Result<meta::Inode> inode = meta_.GetInode(dir);
      if (!inode && inode.error().code() != Code::kNotFound && inode.error().code() != Code::kAccessDenied)
        return Fail(inode.error());
      dir = inode ? inode->parent : InodeId();
    }
    return dir == top_;
  }

  Status RemoveIfInside(InodeId dir, std::span<const meta::DirEntry> entries) {
    ASSIGN_OR_RETURN(const bool inside, entries.empty() ? true : IsInside(dir));
    return inside ? Remove(dir, entries) : Status();
  }

  Status Enter(Directory* dir) {
    ASSIGN_OR_RETURN(const bool inside, IsInside(dir->id));
    if (!inside) return {};
    const Result<meta::Inode> inode = meta_.GetInode(dir->id);
    if (!inode) return inode.error().code() == Code::kNotFound ? Status() : inode.error();
    if (how_.uid != 0 && (inode->uid != how_.uid || (inode->mode & how_.mode) != how_.mode)) return {};
    if (inode->snapshots_digest != 0 && how_.deletes_snapshots) {
      ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(client_, dir->id));
      proto::UpdateDirectoryCatalogRequest request;
      request.set_inode_id(dir->id.value);
      *request.mutable_remove() = catalog.snapshot();
      request.mutable_schedule();
      RETURN_IF_ERROR(client_.UpdateDirectoryCatalog(std::move(request)));
    }
    with_snapshots_ += inode->snapshots_digest != 0 && !how_.deletes_snapshots;
    for (uint64_t cookie = 0;;) {
      auto page = meta_.List(dir->id, cookie, kEntriesPerRemoval, /*with_inodes=*/false);
      if (!page) return page.error().code() == Code::kNotFound ? Status() : page.error();
      const bool last = page->size() < kEntriesPerRemoval;
      if (!last) cookie = page->back().cookie;
      std::ranges::copy_if(*page, std::back_inserter(dir->subdirectories), IsSubdirectory);
      std::erase_if(*page, IsSubdirectory);
      RETURN_IF_ERROR(RemoveIfInside(dir->id, *page));
      if (last) return {};
    }
  }

  Status RemovePage(InodeId dir, std::span<const meta::DirEntry> page, std::vector<meta::DirEntry>* removed) {
    proto::RemoveEntriesRequest request;
    request.set_parent_inode_id(dir.value);
    for (const meta::DirEntry& entry : page) {
      auto& wanted = *request.add_entry();
      wanted.set_name(entry.name);
      wanted.set_inode_id(entry.dentry.inode.value);
    }
    // After any error, such as that of a metaserver of version 0.1.0, each entry is tried on its own.
    const auto response = client_.RemoveEntries(std::move(request)).value_or(proto::RemoveEntriesResponse());
    for (int i = 0; const meta::DirEntry& entry : page) {
      const Result<meta::Inode> inode =
          i < response.removed_size() && response.removed(i++)
              ? meta::Inode{.id = entry.dentry.inode, .mode = entry.dentry.type << 12}
          : IsSubdirectory(entry) ? meta_.Execute(meta::RemoveDirectoryOp{dir, entry.name})
                                  : meta_.Execute(meta::UnlinkOp{dir, entry.name});
      if (inode) removed->push_back({.name = entry.name, .inode = *inode});
      const Code code = StatusOnly(inode).code();
      if (!inode && code != Code::kNotFound && code != Code::kNotEmpty && code != Code::kNotPermitted)
        return inode.error();
    }
    return {};
  }

  client::MetaClient& meta_;
  client::SnapshotClient& client_;
  const TreeRemoval& how_;
  InodeId top_;
  std::atomic<uint64_t> with_snapshots_{0};
  Mutex mu_;
  uint64_t removed_ CURVEFS_GUARDED_BY(mu_) = 0;
};

}  // namespace

Result<uint64_t> EmptyTree(client::MetaClient& meta, client::SnapshotClient& client, InodeId top,
                           const TreeRemoval& how) {
  return TreeRemover(meta, client, how).Empty(top);
}

Status RemoveTree(client::MetaClient& meta, client::SnapshotClient& client, InodeId parent,
                  const std::string& name, const TreeRemoval& how) {
  const Result<meta::Inode> top = meta.Lookup(parent, name);
  if (!top) return top.error().code() == Code::kNotFound ? Status() : top.error();
  if (how.uid != 0 && top->uid != how.uid) return {};
  TreeRemover remover(meta, client, how);
  if (top->is_dir()) RETURN_IF_ERROR(StatusOnly(remover.Empty(top->id)));
  const meta::DirEntry entry{.name = name, .dentry = {top->id, top->mode >> 12}};
  return remover.Remove(parent, {&entry, 1});
}

}  // namespace curvefs::fs
