#include "client/features/snapshots/clone_tree.h"

#include <thread>

#include "client/features/snapshots/entry_copier.h"
#include "common/base/deferred_task.h"
#include "common/base/log.h"
#include "meta/model/ops/protection.h"

namespace curvefs::fs {
namespace {

constexpr size_t kCloneThreads = 8;

class TreeCloner {
 public:
  TreeCloner(client::SnapshotMeta& meta, client::SnapshotClient& client, data::DataCache& data,
             const InodeCheck& check, const std::function<Status(uint64_t)>& progress)
      : meta_(meta), copier_(meta, client, data), check_(check), progress_(progress) {}

  Result<uint64_t> Run(InodeId source, InodeId parent, const std::string& name) {
    ASSIGN_OR_RETURN(const meta::Inode top, meta_.GetInode(source));
    if (check_) RETURN_IF_ERROR(check_(top));
    RETURN_IF_ERROR(copier_.CopyEntry(top, parent, name, &top_));
    RETURN_IF_ERROR(NoteCopied(1, std::vector<Directory>(top.is_dir() ? 1 : 0, {source, top_})));
    {
      std::vector<std::jthread> threads;
      for (size_t i = 0; i < kCloneThreads; ++i) threads.emplace_back([this] { Work(); });
    }
    RETURN_IF_ERROR(copier_.CopyForeignData([this] { return NoteCopied(0, {}); }));
    const MutexLock lock(mu_);
    return entries_ - copier_.added_links();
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

  Status NoteCopied(uint64_t entries, const std::vector<Directory>& directories) {
    const MutexLock lock(mu_);
    pending_.insert(pending_.end(), directories.begin(), directories.end());
    changed_.NotifyAll();
    RETURN_IF_ERROR(failure_);
    return progress_(entries_ += entries);
  }

  Status CopyDirectory(const Directory& dir) {
    bool changed_times = false;
    for (uint64_t cookie = 0;;) {
      ASSIGN_OR_RETURN(auto entries, meta_.List(dir.source, cookie, EntryCopier::kPageEntries,
                                                /*with_inodes=*/check_ != nullptr));
      const bool last = entries.size() < EntryCopier::kPageEntries;
      if (!last) cookie = entries.back().cookie;
      // The copy may be inside its source.
      std::erase_if(entries, [&](const meta::DirEntry& e) { return e.dentry.inode == top_; });
      for (size_t i = 0; check_ && i < entries.size(); ++i) RETURN_IF_ERROR(check_(entries[i].inode));
      ASSIGN_OR_RETURN(EntryCopier::Page page, copier_.CopyPage(entries, dir.copy));
      changed_times |= page.changed_times;
      std::vector<Directory> directories;
      for (size_t i = 0; i < entries.size(); ++i) {
        if (page.copies[i] && entries[i].dentry.type == S_IFDIR >> 12)
          directories.push_back({entries[i].dentry.inode, page.copies[i]});
      }
      std::erase(page.copies, InodeId());
      RETURN_IF_ERROR(NoteCopied(page.copies.size(), directories));
      if (last) break;
    }
    if (!changed_times) return {};
    const auto source = meta_.GetInode(dir.source);
    return source ? copier_.CopyAttributes(*source, dir.copy) : Status();
  }

  client::SnapshotMeta& meta_;
  EntryCopier copier_;
  const InodeCheck& check_;
  const std::function<Status(uint64_t)>& progress_;
  InodeId top_;  // Set before the threads start.
  Mutex mu_;
  CondVar changed_;
  std::vector<Directory> pending_ CURVEFS_GUARDED_BY(mu_);
  size_t busy_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t entries_ CURVEFS_GUARDED_BY(mu_) = 0;
  Status failure_ CURVEFS_GUARDED_BY(mu_);
};

// Lists an incomplete clone in the catalog of its directory. That is best effort, because a metaserver of
// version 0.1.0 has no such catalogs.
class CloneRegistration {
 public:
  CloneRegistration(client::SnapshotClient& client, const CloneRequest& clone) : client_(client) {
    request_.set_inode_id(clone.parent.value);
    proto::Snapshot& entry = *request_.add_add();
    entry.set_name(clone.name);
    entry.set_kind(proto::Snapshot::CLONE);
    entry.set_uid(clone.uid);
    *request_.add_remove() = entry;
    Renew();
  }

  void End(bool is_gone) {
    renewal_.Stop();
    request_.clear_add();
    if (is_gone) (void)client_.UpdateDirectoryCatalog(request_);
  }

 private:
  void Renew() {
    (void)client_.UpdateDirectoryCatalog(request_);
    renewal_.Schedule();
  }

  client::SnapshotClient& client_;
  proto::UpdateDirectoryCatalogRequest request_;
  DeferredTask renewal_{kCloneLifetime / 6, [this] { Renew(); }};
};

}  // namespace

Result<uint64_t> CloneTree(client::SnapshotMeta& meta, SnapshotService& service, vfs::Vfs& vfs,
                           const CloneRequest& request, const std::function<Status(uint64_t)>& progress) {
  const auto& [source, parent, name, target, uid, check] = request;
  if (source == kSnapshotsDirectory || meta.IsView(source))
    return Fail(Code::kInvalid, "give one snapshot, not the directory of all");
  ASSIGN_OR_RETURN(const meta::Inode dir, meta.GetInode(parent));
  // An incomplete copy could not be removed, and a complete one could not be renamed.
  if (!meta::CheckUnprotected(dir).ok())
    return Fail(Code::kNotPermitted, "the directory of the target is immutable or append-only");
  RETURN_IF_ERROR(vfs.SyncFs());
  const uint64_t losses = vfs.CountLosses();
  CloneRegistration registration(service.client(), request);
  TreeCloner cloner(meta, service.client(), vfs.admin().data(), check, progress);
  Result<uint64_t> inodes = cloner.Run(source, parent, name);
  if (inodes && !target.empty()) {
    // A clone that has lost operations must not get its name.
    Status s = vfs.SyncMetadata(losses);
    if (s.ok())
      s = StatusOnly(meta.Execute(meta::RenameOp{.parent = parent,
                                                 .name = name,
                                                 .new_parent = parent,
                                                 .new_name = target,
                                                 .kind = meta::RenameKind::kNoReplace}));
    if (!s.ok()) inodes = Fail(s);
    vfs.kernel_cache().NoteExternalChange(parent, target);
  }
  // The user may have moved other directories into the copy.
  const Status removed = inodes || !cloner.top()
                             ? Status()
                             : RemoveTree(meta, service.client(), parent, name,
                                          {.uid = uid, .on_removed = service.removal_watcher()});
  if (!removed.ok()) LogWarning("failed to remove an incomplete clone", {{"name", name}, {"error", removed}});
  registration.End(/*is_gone=*/removed.ok());
  vfs.kernel_cache().NoteExternalChange(parent, name);
  if (inodes) RETURN_IF_ERROR(vfs.SyncMetadata(losses));
  return inodes;
}

}  // namespace curvefs::fs
