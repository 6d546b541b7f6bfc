#include "client/features/snapshots/rollback.h"

#include <absl/container/flat_hash_set.h>

#include <algorithm>
#include <map>
#include <ranges>

#include "client/features/snapshots/entry_copier.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/wording.h"
#include "meta/model/ops/protection.h"

namespace curvefs::fs {
namespace {

// The inodes of the present tree have their live ids. Those of the target tree are translated by
// `directories_`.
class Rollback {
 public:
  Rollback(client::SnapshotMeta& meta, client::SnapshotClient& client, vfs::Vfs& vfs, SnapshotId present,
           SnapshotId target, const TreeDiff& diff, const std::function<Status(uint64_t)>& progress)
      : meta_(meta),
        vfs_(vfs),
        reader_(meta.reader()),
        copier_(meta, client, vfs.admin().data()),
        present_(present),
        target_(target),
        diff_(diff),
        progress_(progress),
        directories_(diff.directories) {}

  Status Run(bool restores_top) {
    Plan();
    // Files go first, because their space may be needed. A directory may still hold the source of a move.
    RETURN_IF_ERROR(RemoveFiles());
    // No entry may return to a directory that is still open to other users than it was.
    for (const auto& [wanted, live] : diff_.directories) {
      if (modified_directories_.contains(live)) RETURN_IF_ERROR(RestoreAttributes(wanted, live));
    }
    RETURN_IF_ERROR(AddEntries());
    for (const TreeEntry* dir : removals_ | std::views::reverse)
      RETURN_IF_ERROR(dir->is_dir() ? Remove(*dir) : Status());
    RETURN_IF_ERROR(copier_.CopyForeignData([this] { return progress_(steps_); }));
    for (const auto& [wanted, live] : directories_) {
      if (restores_top || diff_.names_after.contains(wanted)) RETURN_IF_ERROR(FinishDirectory(wanted, live));
    }
    for (const auto& [inode, flags] : protections_) {
      RETURN_IF_ERROR(StatusOnly(meta_.Execute(meta::SetAttrOp{.inode = inode, .protection = flags})));
      RETURN_IF_ERROR(NoteStep(inode, ""));
    }
    return {};
  }

 private:
  struct Addition {
    const TreeEntry* entry;
    const TreeEntry* moved_from;  // Null unless an entry of the present tree moves here.
  };

  template <typename T>
  static void SortParentsFirst(std::vector<T>* items,
                               const std::function<std::pair<std::string, InodeId>(T)>& place) {
    std::multimap<std::pair<ptrdiff_t, InodeId>, T> sorted;
    for (const T& item : *items) {
      const auto [path, parent] = place(item);
      sorted.emplace(std::pair(std::ranges::count(path, '/'), parent), item);
    }
    std::ranges::copy(sorted | std::views::values, items->begin());
  }

  void Plan() {
    for (const auto& [before, after, renamed, modified] : diff_.changes) {
      const bool keeps_inode = before.inode && after.inode && (after.is_dir() || !modified);
      if (keeps_inode && modified) modified_directories_.insert(before.inode);
      if (keeps_inode && !renamed) continue;
      if (before.inode && !keeps_inode) removals_.push_back(&before);
      if (after.inode) additions_.push_back({&after, keeps_inode ? &before : nullptr});
      if (keeps_inode || before.is_dir()) leaving_[{before.parent, before.name}] = before.name;
    }
    SortParentsFirst<const TreeEntry*>(
        &removals_, [&](const TreeEntry* e) { return std::pair(diff_.PathBefore(*e), e->parent); });
    SortParentsFirst<Addition>(
        &additions_, [&](Addition a) { return std::pair(diff_.PathAfter(*a.entry), a.entry->parent); });
  }

  Result<meta::Inode> Read(SnapshotId snapshot, InodeId id) {
    return reader_.Read(snapshot, [&](const meta::Reader& reader) { return reader.GetInode(id); });
  }

  // Adds the path to an error.
  static Status At(const std::string& path, const Status& s) {
    if (s.ok() || s.code() == Code::kInterrupted) return s;
    // The rollback has just seen the names that it uses.
    if (s.code() == Code::kNotFound || s.code() == Code::kExists || s.code() == Code::kNotEmpty)
      return {Code::kBusy, fmt::format("{} was modified during the rollback", ToPrintable(path))};
    return {s.code(), fmt::format("failed to restore {}: {}", ToPrintable(path), ErrorText(s))};
  }

  // Reports a change of an entry, or with an empty name, of the attributes of `inode`.
  Status NoteStep(InodeId inode, std::string_view name) {
    vfs_.kernel_cache().NoteExternalChange(inode, name);
    return progress_(++steps_);
  }

  // Returns the name that an entry of the present tree has now, after checking that it is still that entry.
  Result<std::string> TakeName(const TreeEntry& entry) {
    const auto aside = leaving_.extract({entry.parent, entry.name});
    const std::string name = aside ? aside.mapped() : entry.name;
    ASSIGN_OR_RETURN(const meta::Inode found, meta_.Lookup(entry.parent, name));
    if (found.id != entry.inode) return Fail(Code::kExists);
    return name;
  }

  Status Remove(const TreeEntry& entry) {
    const auto remove = [&]() -> Status {
      ASSIGN_OR_RETURN(const std::string name, TakeName(entry));
      if (!entry.is_dir()) {
        // No snapshot has what was written after `present_`.
        ASSIGN_OR_RETURN(const meta::Inode saved, Read(present_, entry.inode));
        ASSIGN_OR_RETURN(const meta::Inode live, vfs_.GetAttr(entry.inode));
        if (live.version != saved.version || live.length != saved.length) return Code::kExists;
      }
      ASSIGN_OR_RETURN(const meta::Inode removed,
                       entry.is_dir() ? meta_.Execute(meta::RemoveDirectoryOp{entry.parent, name})
                                      : meta_.Execute(meta::UnlinkOp{entry.parent, name}));
      vfs_.admin().NoteUnlinked(removed);
      vfs_.kernel_cache().NoteExternalChange(entry.inode, "");
      return NoteStep(entry.parent, name);
    };
    const Status s = remove();
    return s.ok() ? s : At(diff_.PathBefore(entry), s);
  }

  Status RemoveFiles() {
    for (std::span left(removals_); !left.empty();) {
      const auto batch = left.first(std::min<size_t>(left.size(), EntryCopier::kPageEntries));
      left = left.subspan(batch.size());
      std::vector<InodeId> ids;
      for (const TreeEntry* entry : batch) ids.push_back(entry->inode);
      reader_.PrefetchInodes(present_, ids);
      for (const TreeEntry* entry : batch) RETURN_IF_ERROR(entry->is_dir() ? Status() : Remove(*entry));
    }
    return {};
  }

  Status Move(InodeId parent, const std::string& name, InodeId new_parent, const std::string& new_name) {
    ASSIGN_OR_RETURN(const meta::RenameReply reply,
                     meta_.Execute(meta::RenameOp{.parent = parent,
                                                  .name = name,
                                                  .new_parent = new_parent,
                                                  .new_name = new_name,
                                                  .kind = meta::RenameKind::kNoReplace}));
    vfs_.kernel_cache().NoteExternalChange(reply.moved.id, "");
    vfs_.kernel_cache().NoteExternalChange(parent, name);
    return NoteStep(new_parent, new_name);
  }

  // If an entry that leaves later has this name, gives it another one. It stays in its directory, so the same
  // permissions and quotas apply to it. To the diff after an interruption, this is an ordinary rename.
  Status FreeName(InodeId parent, const std::string& name) {
    const auto occupant = leaving_.find({parent, name});
    if (occupant == leaving_.end() || occupant->second != name) return {};
    occupant->second = fmt::format(".curvefs-rollback-{}-{}", present_, steps_);
    return Move(parent, name, parent, occupant->second);
  }

  // Parents come first, so the path to each new entry is final, and no directory can move below itself.
  Status AddEntries() {
    std::vector<const TreeEntry*> copies;  // All in one directory.
    for (const auto& [entry, moved_from] : additions_) {
      if (!copies.empty() &&
          (copies.size() == EntryCopier::kPageEntries || copies.back()->parent != entry->parent))
        RETURN_IF_ERROR(Copy(std::exchange(copies, {})));
      const auto add = [&, entry = entry, moved_from = moved_from]() -> Status {
        ASSIGN_OR_RETURN(const InodeId parent, LiveParentOf(*entry));
        RETURN_IF_ERROR(FreeName(parent, entry->name));
        if (moved_from != nullptr) {
          ASSIGN_OR_RETURN(const std::string name, TakeName(*moved_from));
          return Move(moved_from->parent, name, parent, entry->name);
        }
        const auto existing = diff_.files.find(entry->inode);
        if (existing == diff_.files.end()) {
          copies.push_back(entry);
          return {};
        }
        RETURN_IF_ERROR(StatusOnly(meta_.Execute(meta::LinkOp{existing->second, parent, entry->name})));
        vfs_.kernel_cache().NoteExternalChange(existing->second, "");
        return NoteStep(parent, entry->name);
      };
      if (const Status s = add(); !s.ok()) return At(diff_.PathAfter(*entry), s);
    }
    return copies.empty() ? Status() : Copy(copies);
  }

  Result<InodeId> LiveParentOf(const TreeEntry& entry) const {
    const auto parent = directories_.find(entry.parent);
    if (parent != directories_.end()) return parent->second;
    return Fail(Code::kCorrupt, "the tree in the snapshot is malformed; run 'curvefs fsck'");
  }

  Status Copy(const std::vector<const TreeEntry*>& entries) {
    ASSIGN_OR_RETURN(const InodeId parent, LiveParentOf(*entries.front()));
    std::vector<meta::DirEntry> sources;
    std::vector<InodeId> ids;
    std::vector<std::string_view> names;
    for (const TreeEntry* entry : entries) {
      sources.push_back({entry->name, {meta_.Present(target_, entry->inode), entry->type}});
      ids.push_back(entry->inode);
      names.push_back(entry->name);
    }
    const Result<EntryCopier::Page> page = copier_.CopyPage(sources, parent);
    vfs_.kernel_cache().NoteExternalChanges(parent, names);
    if (!page) {
      const std::string path = diff_.PathAfter(*entries.front());
      return At(entries.size() == 1 ? path : path.substr(0, path.rfind('/') + 1), page.error());
    }
    reader_.PrefetchInodes(target_, ids);
    for (size_t i = 0; i < ids.size(); ++i) {
      ASSIGN_OR_RETURN(const meta::Inode source, Read(target_, ids[i]));
      if (source.is_dir()) directories_[source.id] = page->copies[i];
      if (source.nlink > 1 && !source.is_dir()) vfs_.kernel_cache().NoteExternalChange(page->copies[i], "");
      if (const uint32_t flags = source.flags & meta::kProtectionFlags) protections_[page->copies[i]] = flags;
    }
    return progress_(steps_ += ids.size());
  }

  // Restores what must follow the entries: the mtime, the flags, and the quota of a new inode.
  Status FinishDirectory(InodeId wanted_id, InodeId live_id) {
    const auto restore = [&]() -> Status {
      ASSIGN_OR_RETURN(const meta::Inode wanted, Read(target_, wanted_id));
      ASSIGN_OR_RETURN(const meta::Inode live, meta_.GetInode(live_id));
      if (wanted_id != live_id && (wanted.flags & ~live.flags & meta::kHasQuota) != 0) {
        ASSIGN_OR_RETURN(const auto record, reader_.Read(target_, [&](const meta::Reader& reader) {
          return reader.view().FindValue(meta::QuotaKey(reader.fs().fs, wanted_id));
        }));
        ASSIGN_OR_RETURN(const meta::Quota quota, meta::DecodeQuota(record.value_or("")));
        if (quota.any()) RETURN_IF_ERROR(meta_.quotas().SetQuota(live_id, quota));
      }
      if (const uint32_t flags = wanted.flags & ~live.flags & meta::kProtectionFlags)
        protections_[live_id] = flags;
      if (live.mtime == wanted.mtime || !meta::CheckUnprotected(live).ok()) return progress_(steps_);
      RETURN_IF_ERROR(StatusOnly(meta_.Execute(meta::SetAttrOp{.inode = live_id, .mtime = wanted.mtime})));
      return NoteStep(live_id, "");
    };
    return AtDirectory(wanted_id, restore());
  }

  Status RestoreAttributes(InodeId wanted_id, InodeId live_id) {
    const auto wanted = meta_.GetInode(meta_.Present(target_, wanted_id));
    RETURN_IF_ERROR(
        AtDirectory(wanted_id, wanted ? copier_.CopyAttributes(*wanted, live_id) : wanted.error()));
    return NoteStep(live_id, "");
  }

  Status AtDirectory(InodeId wanted, const Status& s) const {
    if (s.ok()) return s;
    const auto entry = diff_.names_after.find(wanted);
    return At(entry != diff_.names_after.end() ? diff_.PathAfter(entry->second) : "/", s);
  }

  client::SnapshotMeta& meta_;
  vfs::Vfs& vfs_;
  client::SnapshotReader& reader_;
  EntryCopier copier_;
  const SnapshotId present_, target_;
  const TreeDiff& diff_;
  const std::function<Status(uint64_t)>& progress_;
  absl::flat_hash_map<InodeId, InodeId> directories_;  // From the target tree to the live one.
  std::vector<const TreeEntry*> removals_;
  std::vector<Addition> additions_;
  // The current names of the entries that have yet to move, and of the directories that have yet to be
  // removed.
  std::map<std::pair<InodeId, std::string>, std::string> leaving_;
  absl::flat_hash_set<InodeId> modified_directories_;
  std::map<InodeId, uint32_t> protections_;  // They are set last, because they forbid the other changes.
  uint64_t steps_ = 0;
};

}  // namespace

Status CheckCanRollBack(client::SnapshotReader& reader, SnapshotId present, const TreeDiff& diff) {
  std::map<InodeId, const TreeChange*> touched;
  std::map<InodeId, const TreeEntry*> removed;
  for (const TreeChange& change : diff.changes) {
    if (change.before.is_dir() && !change.after.inode) removed[change.before.inode] = &change.before;
    touched.emplace(change.before.inode, &change);
    if (change.after.is_dir() && change.before.inode && !change.renamed) continue;
    touched.emplace(change.before.parent, &change);
    if (const auto parent = diff.directories.find(change.after.parent); parent != diff.directories.end())
      touched.emplace(parent->second, &change);
  }
  touched.erase(InodeId());
  const auto ids = touched | std::views::keys;
  return reader.ForEachInode(present, {ids.begin(), ids.end()}, [&](const meta::Inode& inode) -> Status {
    const TreeChange& change = *touched[inode.id];
    const bool loses_snapshots = inode.snapshots_digest != 0 && removed.contains(inode.id);
    if (meta::CheckUnprotected(inode).ok() && !loses_snapshots) return {};
    if (loses_snapshots)
      return {Code::kNotEmpty,
              fmt::format("the rollback would remove {}, which has snapshots; delete them first",
                          ToPrintable(diff.PathBefore(*removed[inode.id])))};
    return {Code::kNotPermitted,
            fmt::format("{} or its directory is immutable or append-only; clear the flag with chattr first",
                        ToPrintable(change.before.inode ? diff.PathBefore(change.before)
                                                        : diff.PathAfter(change.after)))};
  });
}

Status RollBack(client::SnapshotMeta& meta, client::SnapshotClient& client, vfs::Vfs& vfs, SnapshotId present,
                SnapshotId target, const TreeDiff& diff, bool restores_top,
                const std::function<Status(uint64_t)>& progress) {
  const uint64_t losses = vfs.CountLosses();
  RETURN_IF_ERROR(Rollback(meta, client, vfs, present, target, diff, progress).Run(restores_top));
  return vfs.SyncMetadata(losses);
}

}  // namespace curvefs::fs
