#include "client/features/trash/trash_index.h"

#include <unistd.h>

#include <algorithm>
#include <ranges>
#include <set>

#include "client/features/trash/trash_cursor.h"
#include "client/vfs/permissions.h"
#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "common/base/printable.h"
#include "common/base/wording.h"
#include "meta/model/acl.h"
#include "meta/model/squash.h"

namespace curvefs::fs {
namespace {

constexpr Duration kMaxDeletionPause = std::chrono::minutes(1);

bool IsLongPause(const meta::TrashEntry& earlier, Timestamp later) {
  return Duration(later.ns - earlier.id().time.ns) > kMaxDeletionPause;
}

// Returns true for a file that gives privileges to those who use it. An extended attribute may be a
// capability.
bool MayGrantPrivileges(const meta::Inode& inode) {
  if (S_ISCHR(inode.mode) || S_ISBLK(inode.mode)) return true;
  return inode.is_file() && ((inode.mode & (S_ISUID | S_ISGID)) != 0 ||
                             ((inode.mode & 0111) != 0 && (inode.flags & meta::kHasXattrs) != 0));
}

// Returns whether the entries of a deleted directory are at least as private in the one that has its name
// now.
bool MayReplace(const meta::Inode& deleted, const meta::Inode& existing) {
  if (((deleted.flags | existing.flags) & meta::kHasAccessAcl) != 0 ||
      (deleted.mode & ~existing.mode & S_ISVTX) != 0)
    return false;
  const uint32_t allowed =
      deleted.mode & (existing.gid == deleted.gid ? 0077 : 0007 | (deleted.mode & 0007) << 3);
  return deleted.is_dir() && existing.is_dir() && existing.uid == deleted.uid &&
         (existing.mode & 0077 & ~allowed) == 0;
}

}  // namespace

Status TrashIndex::Load(const std::function<bool()>& cancelled) {
  if (IsSnapshotInode(meta_.root())) return {Code::kNotSupported, "a mount of a snapshot has no trash"};
  const auto scan = [&](bool current, const auto& visit) -> Status {
    for (client::TrashCursor cursor(meta_, {.current = current}); !cancelled();) {
      ASSIGN_OR_RETURN(auto entry, cursor.Next());
      if (!entry) return {};
      RETURN_IF_ERROR(visit(Entry{*std::move(entry)}));
    }
    return Code::kInterrupted;
  };
  RETURN_IF_ERROR(scan(/*current=*/true, [&](const Entry& entry) {
    if (entry.inode.is_dir()) deleted_directories_[entry.inode.id] = entry;
    return Status();
  }));
  return scan(/*current=*/false, [&](Entry entry) -> Status {
    RETURN_IF_ERROR(Locate(&entry));
    if (entry.inode.is_dir()) deleted_directories_[entry.inode.id] = entry;
    if (entry.visible) {
      if (entry.path == path_ || entry.path.starts_with(path_ + "/")) entries_.push_back(std::move(entry));
    } else if (!user_ && path_.empty() && meta_.root() == meta_.fs_root()) {
      pathless_.push_back(entry.id());
    } else {
      for (InodeId at = entry.tombstone.parent;
           deleted_directories_.contains(at) && needed_.insert(at).second;)
        at = deleted_directories_[at].tombstone.parent;
    }
    return {};
  });
}

Status TrashIndex::Locate(Entry* entry) {
  ASSIGN_OR_RETURN(const Directory* dir, FindDirectory(entry->tombstone.parent, 0));
  if (dir == nullptr || !entry->inode.id) return {};
  entry->path = dir->path + "/" + entry->tombstone.name;
  const meta::Inode& inode = entry->inode;
  entry->visible = dir->searchable && (!user_ || inode.uid == user_->uid);
  if (entry->visible || !dir->searchable || MayGrantPrivileges(inode)) return {};
  // The owner may have continued to use the file under another name, in a private directory.
  ASSIGN_OR_RETURN(const Directory* latest,
                   FindDirectory(inode.parent ? inode.parent : inode.former_parent, 0));
  entry->visible = latest != nullptr && latest->searchable &&
                   (dir->inode.uid == user_->uid || entry->tombstone.deletion.uid == user_->uid);
  return {};
}

Result<std::string> TrashIndex::NameOfLiveDirectory(const meta::Inode& dir) {
  constexpr uint32_t kPageEntries = 1'000;
  const auto [names, added] = subdirectory_names_.try_emplace(dir.parent);
  for (uint64_t cookie = 0; added;) {
    ASSIGN_OR_RETURN(auto page, meta_.List(dir.parent, cookie, kPageEntries, /*with_inodes=*/false));
    if (page.empty()) break;
    cookie = page.back().cookie;
    for (meta::DirEntry& entry : page) {
      if (entry.dentry.type == S_IFDIR >> 12) names->second[entry.dentry.inode] = std::move(entry.name);
    }
  }
  return names->second[dir.id];
}

Result<const TrashIndex::Directory*> TrashIndex::FindDirectory(InodeId id, int depth) {
  constexpr int kMaxDepth = 2'048;  // More than a path can have.
  const auto [known, added] = directories_.try_emplace(id);
  std::optional<Directory>& result = known->second;
  if (!added || !id || depth > kMaxDepth) return result ? &*result : nullptr;
  const Entry* deleted = deleted_directories_.contains(id) ? &deleted_directories_[id] : nullptr;
  const Result<meta::Inode> inode = deleted != nullptr ? deleted->inode : meta_.GetInode(id);
  if (!inode && inode.error().code() != Code::kNotFound) return Fail(inode.error());
  if (!inode || (inode->nlink == 0 && deleted == nullptr)) return nullptr;
  ASSIGN_OR_RETURN(const bool searchable, MayAccess(*inode, X_OK));
  if (id == meta_.root()) return &result.emplace(*inode, "", searchable);
  ASSIGN_OR_RETURN(const Directory* parent,
                   FindDirectory(deleted != nullptr ? deleted->tombstone.parent : inode->parent, depth + 1));
  if (parent == nullptr) return nullptr;
  ASSIGN_OR_RETURN(const std::string name,
                   deleted != nullptr ? deleted->tombstone.name : NameOfLiveDirectory(*inode));
  return &result.emplace(*inode, parent->path + "/" + name, parent->searchable && searchable);
}

Result<bool> TrashIndex::MayAccess(const meta::Inode& dir, uint32_t wanted) const {
  if (!user_ || dir.uid == user_->uid) return true;  // The owner could change the mode.
  meta::Acl acl;
  if ((dir.flags & meta::kHasAccessAcl) != 0) {
    ASSIGN_OR_RETURN(const std::string encoded, meta_.Execute(meta::GetXattrOp{dir.id, meta::kAclAccess}));
    ASSIGN_OR_RETURN(acl, meta::ParseAcl(encoded));
  }
  const uint32_t gid = user_->groups.empty() ? meta::kAnonymousId : user_->groups.front();
  return vfs::CheckAccess({user_->uid, gid, user_->groups}, dir, acl, wanted).ok();
}

std::vector<meta::TombstoneId> TrashIndex::Droppable() const {
  std::vector<meta::TombstoneId> ids = pathless_;
  for (const Entry& entry : entries_) {
    if (!needed_.contains(entry.inode.id)) ids.push_back(entry.id());
  }
  return ids;
}

bool TrashIndex::PrecedesRestoredRemoval(const Entry& entry) const {
  const meta::Tombstone& tombstone = entry.tombstone;
  const Result<meta::Inode> dir =
      entry.path == path_ ? meta_.Lookup(tombstone.parent, tombstone.name) : meta_.GetInode(tombstone.parent);
  return dir && entry.id().time < dir->restored_since && !InjectedBug("restore_repeats");
}

// Goes back in time, so that a directory comes before its former entries.
Result<std::vector<const TrashIndex::Entry*>> TrashIndex::LastRemoval() const {
  auto candidates = std::views::reverse(entries_) | std::views::filter([this](const Entry& entry) {
                      return !entry.tombstone.deletion.temporary || entry.inode.is_dir() ||
                             entry.path == path_ || InjectedBug("restore_temporary_file");
                    });
  if (candidates.empty()) {
    return Fail(Code::kNotFound,
                "the trash has only files that the deleting process had created, such as journals; "
                "to restore one, give its path or add --since");
  }
  // The clocks of mounts differ, but a directory was certainly removed after its entries.
  const Entry* last = &candidates.front();
  for (auto dir = deleted_directories_.find(last->tombstone.parent);
       dir != deleted_directories_.end() && dir->second.visible && dir->second.path.size() >= path_.size();
       dir = deleted_directories_.find(last->tombstone.parent))
    last = &dir->second;
  if (PrecedesRestoredRemoval(*last)) {
    return Fail(Code::kNotFound,
                "the last removal has already been restored; to restore an earlier deletion, "
                "give its path or add --since");
  }

  std::vector<const Entry*> chosen;
  std::set<std::string_view> paths;
  std::set<InodeId> skipped;
  std::map<std::string_view, Timestamp> began;  // When the process last listed each directory.
  for (const Entry& entry : candidates) {
    const meta::Deletion& deletion = entry.tombstone.deletion;
    if (deletion.process != last->tombstone.deletion.process) continue;
    if (!chosen.empty() && IsLongPause(entry, chosen.back()->id().time)) break;
    const std::string_view path = entry.path;
    Timestamp& listed = began[path.substr(0, path.rfind('/'))];
    listed = std::max(listed, deletion.listed);
    bool earlier = !paths.insert(path).second || skipped.contains(entry.tombstone.parent);
    for (size_t end = path_.size(); end < path.size(); end = path.find('/', end + 1))
      earlier |= deletion.time < began[path.substr(0, end)] && !InjectedBug("restore_ignores_listing");
    if (path != path_)
      earlier |= deletion.time < directories_.at(entry.tombstone.parent)->inode.restored_since &&
                 !InjectedBug("restore_repeats");
    if (earlier) {
      skipped.insert(entry.inode.id);
      continue;
    }
    chosen.push_back(&entry);
  }
  return chosen;
}

uint64_t TrashIndex::CountMissing(const std::vector<const Entry*>& chosen) const {
  std::map<std::pair<InodeId, uint64_t>, uint32_t> found;
  for (const Entry& entry : entries_) ++found[{entry.tombstone.parent, entry.tombstone.deletion.process}];
  uint64_t missing = 0;
  for (const Entry* entry : chosen) {
    const meta::Deletion& deletion = entry->tombstone.deletion;
    if (deletion.entries > 0)
      missing += deletion.entries - std::min(deletion.entries, found[{entry->inode.id, deletion.process}]);
  }
  return missing;
}

Result<TrashIndex::Restored> TrashIndex::Restore(std::optional<Timestamp> since, const Changed& changed) {
  std::vector<const Entry*> chosen;
  if (!since && !entries_.empty()) {
    ASSIGN_OR_RETURN(chosen, LastRemoval());
  }
  for (const Entry& entry : entries_) {
    if (since && entry.id().time >= *since) chosen.push_back(&entry);
  }
  if (!since && chosen.size() < entries_.size() && InjectedBug("restore_older_deletions"))
    return Restore(Timestamp(), changed);
  if (chosen.empty()) {
    return Fail(Code::kNotFound, fmt::format("the trash has nothing from {} that you may restore",
                                             path_.empty() ? "/" : ToPrintable(path_)));
  }
  Restored restored{.missing = CountMissing(chosen), .nearby_since = entries_.back().id().time};
  std::set<meta::TombstoneId> ids;
  for (const Entry* entry : chosen) ids.insert(entry->id());
  for (size_t i = 0; i < chosen.size(); ++i) {
    const auto parent = deleted_directories_.find(chosen[i]->tombstone.parent);
    if (parent != deleted_directories_.end() && ids.insert(parent->second.id()).second)
      chosen.push_back(&parent->second);
  }
  for (const Entry& entry : std::views::reverse(entries_)) {
    restored.older += !ids.contains(entry.id());
    if (IsLongPause(entry, restored.nearby_since)) continue;
    restored.nearby += !ids.contains(entry.id());
    restored.nearby_since = entry.id().time;
  }
  RETURN_IF_ERROR(Undelete(std::move(chosen), changed, &restored));
  return restored;
}

Status TrashIndex::Undelete(std::vector<const Entry*> chosen, const Changed& changed, Restored* restored) {
  // Parents come first, and the newest of several entries with one path wins.
  std::ranges::sort(chosen, {},
                    [](const Entry* e) { return std::pair(std::string_view(e->path), -e->id().time.ns); });
  std::map<InodeId, InodeId> successors;          // For a deleted directory, the one that has its name now.
  std::map<InodeId, uint64_t*> failures;          // For one without a successor, the counter of the reason.
  std::map<InodeId, const Entry*> first_deleted;  // For each restored directory, among its restored entries.
  std::string_view last_restored;
  const Timestamp began = std::ranges::min(chosen, {}, &Entry::id)->id().time;
  for (const Entry* entry : chosen) {
    const meta::Tombstone& tombstone = entry->tombstone;
    if (entry->inode.is_file() && entry->inode.nlink > 0 && InjectedBug("restore_omits_hard_links")) continue;
    const auto fail = [&](uint64_t* reason) { ++*(failures[tombstone.inode] = reason); };
    if (failures.contains(tombstone.parent)) {
      fail(failures[tombstone.parent]);
      continue;
    }
    const InodeId parent =
        successors.contains(tombstone.parent) ? successors[tombstone.parent] : tombstone.parent;
    ASSIGN_OR_RETURN(const meta::Inode dir, meta_.GetInode(parent));
    ASSIGN_OR_RETURN(const bool writable, MayAccess(dir, W_OK | X_OK));
    const meta::UndeleteOp undelete{
        entry->id(), parent, tombstone.name,
        entry->path.size() >= path_.size() && restored->missing == 0 ? began : Timestamp()};
    const Result<meta::Inode> inode =
        writable && entry->visible ? meta_.Execute(undelete) : Fail(Code::kNotPermitted);
    if (!inode && inode.error().code() == Code::kNotFound) {
      fail(&restored->missing);
      continue;
    }
    if (const Code code = inode ? Code::kOk : inode.error().code();
        code == Code::kExists || code == Code::kNotPermitted) {
      const auto existing = meta_.Lookup(parent, tombstone.name);
      if (existing && MayReplace(entry->inode, *existing)) {
        successors[tombstone.inode] = existing->id;
      } else {
        fail(code != Code::kExists          ? &restored->denied
             : entry->path == last_restored ? &restored->older
                                            : &restored->conflicts);
      }
      continue;
    }
    if (!inode)
      return {inode.error().code(),
              fmt::format("cannot restore {}: {}", ToPrintable(entry->path), ErrorText(inode.error()))};
    ++restored->entries;
    last_restored = entry->path;
    if (inode->is_dir()) first_deleted[inode->id] = entry;
    if (const auto first = first_deleted.find(tombstone.parent);
        first != first_deleted.end() && entry->id() < first->second->id())
      first->second = entry;
    RETURN_IF_ERROR(changed(parent, tombstone.name));
    RETURN_IF_ERROR(changed(inode->id, ""));
  }
  for (const auto& [dir, first] : first_deleted) {
    // The directory may have been over its quota, so that comes last.
    if (const meta::Quota& quota = deleted_directories_[dir].tombstone.quota; quota.any())
      RETURN_IF_ERROR(meta_.quotas().SetQuota(dir, quota));
    if (first->inode.id == dir) continue;
    // A token that squashes users may not set the times of every directory.
    (void)meta_.Execute(meta::SetAttrOp{.inode = dir, .mtime = first->tombstone.parent_mtime});
    RETURN_IF_ERROR(changed(dir, ""));
  }
  return {};
}

}  // namespace curvefs::fs
