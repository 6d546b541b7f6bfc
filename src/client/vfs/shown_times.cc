#include "client/vfs/shown_times.h"

#include <algorithm>

namespace curvefs::client {

void ShownTimes::Open(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  ++files_.try_emplace(inode.id, File{.mtime = inode.mtime, .shown = inode.mtime, .since = inode.version})
        .first->second.opens;
}

bool ShownTimes::Close(InodeId inode) {
  const MutexLock lock(mu_);
  const auto it = files_.find(inode);
  if (it == files_.end() || --it->second.opens > 0) return false;
  const bool differs = it->second.shown != it->second.mtime;
  files_.erase(it);
  return differs;
}

Timestamp ShownTimes::Show(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  const auto it = files_.find(inode.id);
  if (it == files_.end()) return inode.mtime;
  File& file = it->second;
  if (inode.version < std::max(file.since, file.last_own))  // overtaken
    return inode.mtime == file.mtime ? file.shown : inode.mtime;
  if (inode.mtime != file.mtime) {
    file.mtime = inode.mtime;
    file.since = inode.version;
    file.offset_ns = inode.mtime == file.shown ? 1 : 0;
  }
  const int64_t later = static_cast<int64_t>(inode.version - file.since) + file.offset_ns;
  return file.shown = {file.mtime.ns > INT64_MAX - later ? file.mtime.ns - later : file.mtime.ns + later};
}

void ShownTimes::OwnChange(const meta::Inode& changed) {
  const MutexLock lock(mu_);
  const auto it = files_.find(changed.id);
  if (it == files_.end() || changed.version <= it->second.last_own) return;
  File& file = it->second;
  if (changed.version != file.last_own + 1) file.before_own = changed.version - 1;
  file.last_own = changed.version;
  if (changed.version > file.since) --file.offset_ns;
}

bool ShownTimes::OnlyOwnChanges(InodeId inode, uint64_t from_version, uint64_t to_version) {
  if (from_version >= to_version) return from_version == to_version;
  const MutexLock lock(mu_);
  const auto it = files_.find(inode);
  return it != files_.end() && it->second.before_own <= from_version && to_version <= it->second.last_own;
}

void ShownTimes::Dropped(InodeId inode) {
  const MutexLock lock(mu_);
  if (const auto it = files_.find(inode); it != files_.end()) ++it->second.offset_ns;
}

}  // namespace curvefs::client
