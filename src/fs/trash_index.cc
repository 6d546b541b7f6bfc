#include "fs/trash_index.h"

#include <unistd.h>

#include <algorithm>
#include <charconv>
#include <set>

#include "base/format.h"
#include "base/printable.h"
#include "meta/acl.h"
#include "meta/ops/trash.h"
#include "meta/squash.h"
#include "vfs/permissions.h"

namespace curvefs::fs {
namespace {

constexpr Duration kMaxDeletionPause = std::chrono::minutes(1);

Status ForEachDirEntry(client::MetaClient& meta, InodeId dir, bool with_inodes,
                       const std::function<Status(meta::DirEntry&)>& visit) {
  constexpr uint32_t kPageEntries = 1'000;
  for (uint64_t cookie = 0;;) {
    ASSIGN_OR_RETURN(auto page, meta.List(dir, cookie, kPageEntries, with_inodes));
    if (page.empty()) return {};
    cookie = page.back().cookie;
    for (meta::DirEntry& entry : page) RETURN_IF_ERROR(visit(entry));
  }
}

// Returns nullopt unless meta::TrashName has made the entry's name.
std::optional<TrashIndex::Entry> ParseTrashEntry(meta::DirEntry& entry) {
  InodeId parent;
  std::from_chars(entry.name.data(), entry.name.data() + entry.name.size(), parent.value);
  const std::string prefix = meta::TrashName(parent, entry.dentry.inode, "");
  if (!entry.name.starts_with(prefix) || entry.name == prefix) return std::nullopt;
  return TrashIndex::Entry{std::move(entry.inode), parent, entry.name.substr(prefix.size()), entry.name};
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

Status TrashIndex::Load() {
  if (meta_.root() != kRootInode)
    return {Code::kNotSupported, "the trash is only available on a mount of the whole file system"};
  const auto trash = meta_.Lookup(kRootInode, meta::kTrashName);
  if (!trash) return trash.error().code() == Code::kNotFound ? Status() : trash.error();
  // The owner of the trash can forge entries.
  ASSIGN_OR_RETURN(const meta::Inode root, meta_.GetInode(kRootInode));
  if (trash->uid != 0 && trash->uid != root.uid && trash->uid != ::geteuid())
    return {Code::kNotPermitted, fmt::format("/{} belongs to user {}, so its entries cannot be trusted",
                                             meta::kTrashName, trash->uid)};
  RETURN_IF_ERROR(ForEachDirEntry(meta_, trash->id, /*with_inodes=*/false, [&](meta::DirEntry& hour) {
    if (!meta::ParseHourName(hour.name)) return Status();
    return ForEachDirEntry(meta_, hour.dentry.inode, /*with_inodes=*/true, [&](meta::DirEntry& listed) {
      if (auto entry = ParseTrashEntry(listed)) {
        if (entry->trash_name.size() == kMaxName) {
          const auto name = meta_.Execute(meta::GetXattrOp{entry->inode.id, meta::kTrashNameXattr});
          if (name) entry->name = *name;
        }
        entry->inode.parent = hour.dentry.inode;
        entries_[listed.dentry.inode] = *std::move(entry);
      }
      return Status();
    });
  }));
  for (auto& [id, entry] : entries_) {
    ASSIGN_OR_RETURN(const Directory* dir, FindDirectory(entry.parent, 0));
    if (dir != nullptr) entry.path = dir->path + "/" + entry.name;
    const bool visible = dir != nullptr && dir->searchable &&
                         (!user_ || entry.inode.uid == user_->uid ||
                          (dir->inode.uid == user_->uid && !MayGrantPrivileges(entry.inode)));
    if (!visible) hidden_.insert(id);
  }
  for (const InodeId id : hidden_) entries_.erase(id);
  return {};
}

Result<std::string> TrashIndex::NameOfLiveDirectory(const meta::Inode& dir) {
  const auto [names, added] = subdirectory_names_.try_emplace(dir.parent);
  if (added) {
    RETURN_IF_ERROR(ForEachDirEntry(meta_, dir.parent, /*with_inodes=*/false, [&](meta::DirEntry& entry) {
      if (entry.dentry.type == S_IFDIR >> 12) names->second[entry.dentry.inode] = std::move(entry.name);
      return Status();
    }));
  }
  return names->second[dir.id];
}

Result<const TrashIndex::Directory*> TrashIndex::FindDirectory(InodeId id, int depth) {
  constexpr int kMaxDepth = 2'048;  // More than a path can have.
  const auto [known, added] = directories_.try_emplace(id);
  std::optional<Directory>& result = known->second;
  if (!added || depth > kMaxDepth) return result ? &*result : nullptr;
  const auto deleted = entries_.find(id);
  const Result<meta::Inode> inode = deleted != entries_.end() ? deleted->second.inode : meta_.GetInode(id);
  if (!inode && inode.error().code() != Code::kNotFound) return Fail(inode.error());
  if (!inode || inode->nlink == 0) return nullptr;
  ASSIGN_OR_RETURN(const bool searchable, MayAccess(*inode, X_OK));
  if (id == kRootInode) return &result.emplace(*inode, "", searchable);
  ASSIGN_OR_RETURN(
      const Directory* parent,
      FindDirectory(deleted != entries_.end() ? deleted->second.parent : inode->parent, depth + 1));
  if (parent == nullptr) return nullptr;
  ASSIGN_OR_RETURN(const std::string name,
                   deleted != entries_.end() ? deleted->second.name : NameOfLiveDirectory(*inode));
  return &result.emplace(*inode, parent->path + "/" + name, parent->searchable && searchable);
}

std::vector<const TrashIndex::Entry*> TrashIndex::Below(std::string_view path) const {
  if (path == "/") path = "";
  std::vector<const Entry*> found;
  for (const auto& [id, entry] : entries_) {
    if (entry.path.starts_with(path) && (entry.path.size() == path.size() || entry.path[path.size()] == '/'))
      found.push_back(&entry);
  }
  std::ranges::sort(found, {}, [](const Entry* e) { return std::tie(e->path, e->inode.ctime); });
  return found;
}

Result<bool> TrashIndex::MayAccess(const meta::Inode& dir, uint32_t wanted) const {
  if (!user_) return true;
  meta::Acl acl;
  if ((dir.flags & meta::kHasAccessAcl) != 0) {
    ASSIGN_OR_RETURN(const std::string encoded, meta_.Execute(meta::GetXattrOp{dir.id, meta::kAclAccess}));
    ASSIGN_OR_RETURN(acl, meta::ParseAcl(encoded));
  }
  const uint32_t gid = user_->groups.empty() ? meta::kAnonymousId : user_->groups.front();
  return vfs::CheckAccess({user_->uid, gid, user_->groups}, dir, acl, wanted).ok();
}

Result<TrashIndex::Restored> TrashIndex::Restore(
    std::string_view path, bool all, const std::function<Status(InodeId, std::string_view)>& changed) {
  std::vector<const Entry*> chosen = Below(path);
  if (chosen.empty())
    return Fail(Code::kNotFound,
                fmt::format("the trash has nothing from {} that you may restore", ToPrintable(path)));
  Restored restored;
  std::ranges::sort(chosen, std::greater(), [](const Entry* e) { return e->inode.ctime; });
  const auto last = std::ranges::adjacent_find(chosen, [&](const Entry* later, const Entry* earlier) {
    return !all && Duration(later->inode.ctime.ns - earlier->inode.ctime.ns) > kMaxDeletionPause;
  });
  if (last != chosen.end()) {
    restored.older = static_cast<uint64_t>(chosen.end() - last - 1);
    chosen.erase(last + 1, chosen.end());
  }
  std::set<InodeId> waiting;  // The directories that are still in the trash.
  for (const Entry* entry : chosen) waiting.insert(entry->inode.id);
  for (size_t i = 0; i < chosen.size(); ++i) {
    const auto parent = entries_.find(chosen[i]->parent);
    if (parent != entries_.end() && waiting.insert(parent->first).second) chosen.push_back(&parent->second);
  }
  // Parents come first, and the newest of several entries with one path wins.
  std::ranges::sort(chosen, {},
                    [](const Entry* e) { return std::pair(std::string_view(e->path), -e->inode.ctime.ns); });
  std::map<InodeId, InodeId> replacements;  // For a deleted directory, the one that now has its name.
  std::string_view last_restored;
  for (const Entry* entry : chosen) {
    const InodeId parent = replacements.contains(entry->parent) ? replacements[entry->parent] : entry->parent;
    if (waiting.contains(parent)) {
      ++restored.conflicts;
      continue;
    }
    ASSIGN_OR_RETURN(const meta::Inode dir, meta_.GetInode(parent));
    ASSIGN_OR_RETURN(const bool writable, MayAccess(dir, W_OK | X_OK));
    if (!writable || hidden_.contains(parent)) {
      ++restored.denied;
      continue;
    }
    const auto moved = meta_.Execute(meta::RenameOp{.parent = entry->inode.parent,
                                                    .name = entry->trash_name,
                                                    .new_parent = parent,
                                                    .new_name = entry->name,
                                                    .kind = meta::RenameKind::kNoReplace});
    if (!moved && moved.error().code() == Code::kExists) {
      const auto existing = meta_.Lookup(parent, entry->name);
      if (existing && MayReplace(entry->inode, *existing)) {
        replacements[entry->inode.id] = existing->id;
      } else {
        ++(entry->path == last_restored ? restored.older : restored.conflicts);
      }
      continue;
    }
    if (!moved)
      return Fail(moved.error().code(),
                  fmt::format("cannot restore {}: {}", ToPrintable(entry->path), moved.error()));
    waiting.erase(entry->inode.id);
    ++restored.entries;
    last_restored = entry->path;
    if (entry->trash_name.size() == kMaxName)  // A leftover attribute is harmless.
      (void)meta_.Execute(meta::RemoveXattrOp{entry->inode.id, meta::kTrashNameXattr});
    RETURN_IF_ERROR(changed(entry->inode.parent, entry->trash_name));
    RETURN_IF_ERROR(changed(parent, entry->name));
  }
  return restored;
}

}  // namespace curvefs::fs
