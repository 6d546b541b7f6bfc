#include "vfs/trash.h"

#include <sys/stat.h>

#include <utility>

#include "base/format.h"
#include "base/log.h"

namespace curvefs::vfs {
namespace {

constexpr uint32_t kListPageSize = 256;
constexpr int64_t kHour = 3'600'000'000'000;

}  // namespace

Result<InodeId> Trash::CreateDirectory(InodeId parent, std::string_view name, PartitionId partition) {
  uint32_t owner = uid_;
  if (meta_.shared()) {  // The first user to mount must not gain access to what all users delete.
    ASSIGN_OR_RETURN(const meta::Inode root, meta_.GetInode(kRootInode));
    owner = root.uid;
  }
  ASSIGN_OR_RETURN(
      const meta::Inode made,
      meta_.CreateIn(partition, {.parent = parent, .name = name, .mode = S_IFDIR | 0700, .uid = owner}));
  return made.id;
}

Result<InodeId> Trash::EnsureDirectory(InodeId parent, std::string_view name, PartitionId partition) {
  auto found = meta_.Lookup(parent, name);
  if (!found && found.error().code() == Code::kNotFound) {
    auto made = CreateDirectory(parent, name, partition);
    if (!made && made.error().code() != Code::kExists) return made;
    changed_(parent);
    found = meta_.Lookup(parent, name);  // Another mount may have created it.
  }
  if (!found) return Fail(found.error());
  if (!found->is_dir()) {
    return Fail(Code::kNotDirectory,
                fmt::format("/{} is not a directory; disable the trash, rename that file, and enable the "
                            "trash again",
                            kTrashName));
  }
  // A user may have created the directory while the trash was disabled.
  if (parent == kRootInode && found->uid != 0 && (meta_.shared() || found->uid != uid_)) {
    ASSIGN_OR_RETURN(const meta::Inode root, meta_.GetInode(kRootInode));
    if (found->uid != root.uid) {
      const Status foreign(Code::kNotPermitted,
                           fmt::format("/{} belongs to user {}, who could read all deleted files; disable "
                                       "the trash, rename that directory, and enable the trash again",
                                       kTrashName, found->uid));
      LogWarning("refusing to delete files", {{"error", foreign}});
      return Fail(foreign);
    }
  }
  MutexLock lock(mu_);
  known_.insert(found->id);
  return found->id;
}

Result<InodeId> Trash::HourDirectory(PartitionId partition, bool refresh) {
  const std::string name = meta::HourName(clock_.Wall(), partition);
  {
    MutexLock lock(mu_);
    if (const Hours& last = hours_[partition]; !refresh && name == last.name) return last.dir;
  }
  ASSIGN_OR_RETURN(const InodeId top, EnsureDirectory(kRootInode, kTrashName, PartitionId(0)));
  Result<InodeId> found = EnsureDirectory(top, name, partition);
  // A subtree token may create the directory of partition 0 only.
  if (!found && found.error().code() == Code::kAccessDenied && partition != PartitionId(0))
    found = HourDirectory(PartitionId(0), refresh);
  ASSIGN_OR_RETURN(const InodeId dir, std::move(found));
  MutexLock lock(mu_);
  hours_[partition] = {name, dir};
  return dir;
}

bool Trash::IsTrashDirectory(InodeId dir) {
  if (!enabled()) return false;
  MutexLock lock(mu_);
  return known_.contains(dir);
}

bool Trash::Contains(InodeId inode) {
  if (!enabled()) return false;
  const auto top = meta_.Lookup(kRootInode, kTrashName);
  if (!top) return false;
  // Deleted inodes are two levels below the top.
  for (int level = 0; level < 2 && inode != top->id; ++level)
    inode = meta_.GetInode(inode).value_or(meta::Inode()).parent;
  return inode == top->id;
}

// Removes the entries below `hour`, depth first. Each removal is a separate mutation, so that other
// operations can interleave.
Result<size_t> Trash::EmptyDirectory(InodeId top, const meta::DirEntry& hour, size_t max, const Gone& gone) {
  size_t removed = 0;
  // The path from `top` to `at`, as (parent, name) pairs. A user may restore any of these directories at any
  // time.
  std::vector<std::pair<InodeId, std::string>> path = {{top, hour.name}};
  InodeId at = hour.dentry.inode;
  const auto path_is_intact = [&] {
    for (size_t i = 0; i < path.size(); ++i) {
      const auto found = meta_.Lookup(path[i].first, path[i].second);
      if (!found || found->id != (i + 1 < path.size() ? path[i + 1].first : at)) return false;
    }
    return true;
  };
  while (removed < max) {
    ASSIGN_OR_RETURN(auto page, meta_.List(at, 0, kListPageSize, false));
    bool descended = false;
    for (const auto& entry : page) {
      if (removed >= max) break;
      if (!path_is_intact()) {
        changed_(at);
        return removed;
      }
      const bool is_dir = entry.dentry.type == S_IFDIR >> 12;
      const auto remove = [&] {
        return is_dir ? meta_.Execute(meta::RemoveDirectoryOp{at, entry.name, InodeId()})
                      : meta_.Execute(meta::UnlinkOp{at, entry.name, InodeId()});
      };
      auto inode = remove();
      // Root can move a tree with immutable files into the trash. They must not stop the expiry of the
      // others.
      if (!inode && inode.error().code() == Code::kNotPermitted &&
          meta_.Execute(meta::SetAttrOp{.inode = entry.dentry.inode, .protection = 0}))
        inode = remove();
      if (!inode && is_dir && inode.error().code() == Code::kNotEmpty) {
        path.emplace_back(at, entry.name);
        at = entry.dentry.inode;
        descended = true;
        break;
      }
      if (!inode && inode.error().code() != Code::kNotFound) return Fail(inode.error());
      if (!inode) continue;
      ++removed;
      gone(*inode);
    }
    changed_(at);
    if (descended || !page.empty()) continue;
    if (path.size() == 1) break;
    at = path.back().first;  // The next listing of the parent removes the emptied directory.
    path.pop_back();
  }
  return removed;
}

// Returns expired hour directories. Stops listing once it has found `max`.
Result<std::vector<meta::DirEntry>> Trash::ListExpired(InodeId top, size_t max) {
  std::vector<meta::DirEntry> due;
  const int64_t until = clock_.Wall().ns - kHour - retention_.load().count();
  for (uint64_t cookie = 0; due.size() < max;) {
    ASSIGN_OR_RETURN(auto page, meta_.List(top, cookie, kListPageSize, false));
    if (page.empty()) break;
    cookie = page.back().cookie;
    for (auto& entry : page) {
      const auto begin = meta::ParseHourName(entry.name);
      if (begin && begin->ns <= until && entry.dentry.type == S_IFDIR >> 12) due.push_back(std::move(entry));
    }
  }
  return due;
}

Result<size_t> Trash::RemoveHours(InodeId top, size_t max, const Gone& gone) {
  ASSIGN_OR_RETURN(const auto due, ListExpired(top, max));
  size_t removed = 0;
  for (const auto& hour : due) {
    ASSIGN_OR_RETURN(const size_t n, EmptyDirectory(top, hour, max - removed, gone));
    removed += n;
    if (removed >= max) break;
    auto dir = meta_.Execute(meta::RemoveDirectoryOp{top, hour.name, InodeId()});
    if (dir) gone(*dir);
    changed_(top);
  }
  return removed;
}

Result<size_t> Trash::Expire(size_t max, const Gone& gone) {
  if (!enabled()) return size_t{0};
  auto top = meta_.Lookup(kRootInode, kTrashName);
  if (!top) return top.error().code() == Code::kNotFound ? Result<size_t>(0) : Fail(top.error());
  if (!meta_.shared()) return RemoveHours(top->id, max, gone);
  ASSIGN_OR_RETURN(const auto due, ListExpired(top->id, 1));
  if (due.empty()) return size_t{0};
  meta::FileLock lock{.kind = meta::LockKind::kAppend, .type = meta::LockType::kWrite};
  if (Status s = meta_.SetLock(top->id, lock); !s.ok())
    return s.code() == Code::kWouldBlock ? Result<size_t>(0) : Fail(std::move(s));
  auto removed = RemoveHours(top->id, max, gone);
  lock.type = meta::LockType::kUnlock;
  if (Status s = meta_.SetLock(top->id, lock); !s.ok() && removed) return Fail(std::move(s));
  return removed;
}

}  // namespace curvefs::vfs
