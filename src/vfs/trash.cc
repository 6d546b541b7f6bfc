#include "vfs/trash.h"

#include <sys/stat.h>

#include <utility>

namespace curvefs::vfs {
namespace {

constexpr uint32_t kPage = 256;
constexpr int64_t kHour = 3'600'000'000'000;

}  // namespace

Result<InodeId> Trash::Make(InodeId parent, std::string_view name, PartitionId partition) {
  uint32_t owner = uid_;
  if (meta_.shared()) {  // who mounts first must not read what all delete
    ASSIGN_OR_RETURN(const meta::Inode root, meta_.GetInode(kRootInode));
    owner = root.uid;
  }
  ASSIGN_OR_RETURN(
      const meta::Inode made,
      meta_.CreateIn(partition, {.parent = parent, .name = name, .mode = S_IFDIR | 0700, .uid = owner}));
  return made.id;
}

Result<InodeId> Trash::Directory(InodeId parent, std::string_view name, PartitionId partition) {
  auto found = meta_.Lookup(parent, name);
  if (!found && found.error().code() == Code::kNotFound) {
    auto made = Make(parent, name, partition);
    if (!made && made.error().code() != Code::kExists) return made;
    changed_(parent);
    found = meta_.Lookup(parent, name);  // perhaps another mount's
  }
  if (!found) return Fail(found.error());
  if (!found->is_dir()) {
    return Fail(Code::kNotDirectory, "/" + std::string(kTrashName) +
                                         " is not a directory; switch the trash off, rename it, and switch "
                                         "the trash on again");
  }
  MutexLock lock(mu_);
  known_.insert(found->id);
  return found->id;
}

Result<InodeId> Trash::Hour(PartitionId partition, bool anew) {
  const std::string name = meta::HourName(clock_.Wall(), partition);
  {
    MutexLock lock(mu_);
    if (const Hours& last = hours_[partition]; !anew && name == last.name) return last.dir;
  }
  ASSIGN_OR_RETURN(const InodeId top, Directory(kRootInode, kTrashName, PartitionId(0)));
  ASSIGN_OR_RETURN(const InodeId dir, Directory(top, name, partition));
  MutexLock lock(mu_);
  hours_[partition] = {name, dir};
  return dir;
}

bool Trash::ChangesByItself(InodeId dir) {
  if (!enabled()) return false;
  MutexLock lock(mu_);
  return known_.contains(dir);
}

// Removes names below `hour`, what is in directories first. Each is a change of its own, so that others get
// their turn in between.
Result<size_t> Trash::Empty(InodeId top, const client::MetaClient::Listed& hour, size_t max,
                            const Gone& gone) {
  size_t removed = 0;
  // The directories on the way down, by the name in the one above. Any may be brought back meanwhile.
  std::vector<std::pair<InodeId, std::string>> way = {{top, hour.name}};
  InodeId at = hour.dentry.inode;
  const auto is_there_yet = [&] {
    for (size_t i = 0; i < way.size(); ++i) {
      const auto found = meta_.Lookup(way[i].first, way[i].second);
      if (!found || found->id != (i + 1 < way.size() ? way[i + 1].first : at)) return false;
    }
    return true;
  };
  while (removed < max) {
    ASSIGN_OR_RETURN(auto page, meta_.List(at, 0, kPage, false));
    bool descended = false;
    for (const auto& entry : page) {
      if (removed >= max) break;
      if (!is_there_yet()) {
        changed_(at);
        return removed;
      }
      const bool is_dir = entry.dentry.type == S_IFDIR >> 12;
      auto inode =
          is_dir ? meta_.RemoveDirectory(at, entry.name, InodeId()) : meta_.Unlink(at, entry.name, InodeId());
      if (!inode && is_dir && inode.error().code() == Code::kNotEmpty) {
        way.emplace_back(at, entry.name);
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
    if (way.size() == 1) break;
    at = way.back().first;  // it is removed when its entries are listed again
    way.pop_back();
  }
  return removed;
}

// The hours that have been over for long enough, at most `max`.
Result<std::vector<client::MetaClient::Listed>> Trash::Due(InodeId top, size_t max) {
  std::vector<client::MetaClient::Listed> due;
  const int64_t until = clock_.Wall().ns - kHour - keep_.load().count();
  for (uint64_t cookie = 0; due.size() < max;) {
    ASSIGN_OR_RETURN(auto page, meta_.List(top, cookie, kPage, false));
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
  ASSIGN_OR_RETURN(const auto due, Due(top, max));
  size_t removed = 0;
  for (const auto& hour : due) {
    ASSIGN_OR_RETURN(const size_t n, Empty(top, hour, max - removed, gone));
    removed += n;
    if (removed >= max) break;
    auto dir = meta_.RemoveDirectory(top, hour.name, InodeId());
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
  ASSIGN_OR_RETURN(const auto due, Due(top->id, 1));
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
