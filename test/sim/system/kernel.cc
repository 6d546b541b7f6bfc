#include "test/sim/system/kernel.h"

#include <algorithm>

#include "test/sim/os/os.h"

namespace curvefs::sim {

Kernel::Kernel(vfs::Vfs& vfs) : vfs_(vfs) {
  vfs.kernel_cache().WatchAttributes(
      {.changed = [](std::span<const InodeId>) {},
       .names_recalled = [this](const client::NameRecall& recall, const auto&) { return Recall(recall); }});
  vfs.kernel_cache().WatchExternalChanges([this](InodeId directory, auto names) {
    for (const std::string_view name : names) Recall({.names = {{directory, std::string(name)}}});
  });
}

bool Kernel::Recall(const client::NameRecall& recall) {
  const os::IgnoreRaces ignore;
  ++name_events_;
  std::erase_if(dentries_, [&](const auto& dentry) {
    return recall.all || std::ranges::count(recall.directories, dentry.first.first) > 0 ||
           std::ranges::count(recall.names, dentry.first) > 0;
  });
  return true;
}

Result<vfs::Entry> Kernel::Lookup(InodeId directory, const std::string& name) {
  const os::IgnoreRaces ignore;
  const SteadyTime now = Clock::System().Steady();
  if (const auto cached = dentries_.find({directory, name});
      cached != dentries_.end() && now < cached->second.expiry) {
    os::Count("reached: cached dentry");
    return cached->second.entry;
  }
  const uint64_t events = name_events_;
  ASSIGN_OR_RETURN(const vfs::Entry entry, vfs_.Lookup({}, directory, name));
  const Duration ttl = vfs_.kernel_cache().NameTtl(directory, name, entry.inode.id);
  if (entry.cacheable && events == name_events_ && name_changes_in_progress_ == 0)
    dentries_[{directory, name}] = {entry, now + ttl};
  ++files_[entry.inode.id].references;
  return entry;
}

Status Kernel::ChangeNames(const std::function<Status()>& call) {
  const os::IgnoreRaces ignore;
  ++name_changes_in_progress_;
  dentries_.clear();
  const Status status = call();
  --name_changes_in_progress_;
  ++name_events_;
  return status;
}

void Kernel::NoteOpen(InodeId inode, bool writes, bool keep_cache) {
  const os::IgnoreRaces ignore;
  CachedFile& file = files_[inode];
  ++file.opens;
  file.writers += writes;
  if (writes || !keep_cache) file.DropPages();
}

void Kernel::NoteRelease(InodeId inode, bool writes) {
  const os::IgnoreRaces ignore;
  CachedFile& file = files_.at(inode);
  --file.opens;
  file.writers -= writes;
  if (writes) file.DropPages();
  if (os::Chance(0.03)) Evict();
}

Result<std::string> Kernel::Read(InodeId inode, const std::function<Result<std::string>()>& fetch) {
  const os::IgnoreRaces ignore;
  CachedFile& file = files_.at(inode);
  ASSIGN_OR_RETURN(const meta::Inode attributes, vfs_.GetAttr(inode));
  if (const auto stale = vfs_.kernel_cache().FindStalePages(attributes)) {
    file.DropPages();
    if (!vfs_.kernel_cache().TruncatedSince(*stale)) vfs_.kernel_cache().NotePagesInvalidated(*stale);
  }
  if (file.pages && file.pages->size() == attributes.length) {
    os::Count("reached: cached pages");
    return *file.pages;
  }
  const uint64_t drops = file.drops;
  ASSIGN_OR_RETURN(std::string bytes, fetch());
  if (drops == file.drops && file.writers == 0) file.pages = bytes;
  return bytes;
}

void Kernel::Evict() {
  const os::IgnoreRaces ignore;
  dentries_.clear();
  std::map<InodeId, uint64_t> references;
  std::erase_if(files_, [&](const auto& file) {
    return file.second.opens == 0 && references.emplace(file.first, file.second.references).second;
  });
  for (const auto& [inode, count] : references) {
    if (count > 0) vfs_.Forget(inode, count);
  }
}

}  // namespace curvefs::sim
