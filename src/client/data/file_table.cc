#include "client/data/file_table.h"

#include <utility>

namespace curvefs::data {

FilePtr FileTable::Find(InodeId inode) const {
  const Shard& shard = ShardOf(inode);
  MutexLock lock(shard.mu);
  auto it = shard.files.find(inode);
  return it == shard.files.end() ? nullptr : it->second;
}

FilePtr FileTable::FindOrCreate(InodeId inode) {
  Shard& shard = ShardOf(inode);
  MutexLock lock(shard.mu);
  FilePtr& file = shard.files[inode];
  if (file == nullptr) file = std::make_shared<DirtyFile>(inode, budget_);
  return file;
}

void FileTable::Release(FilePtr released) {
  Shard& shard = ShardOf(released->inode);
  MutexLock lock(shard.mu);
  const FilePtr file = std::move(released);  // Dropped under the lock, so that the last user sees its count.
  // The two references are the caller's and the map's. A new one requires the shard's lock.
  if (file.use_count() > 2) return;
  {
    MutexLock file_lock(file->mu);
    if (!file->dirty.empty() || !file->flushing.empty() || !file->discarding.empty()) return;
  }
  auto it = shard.files.find(file->inode);
  if (it != shard.files.end() && it->second == file) shard.files.erase(it);
}

std::vector<FilePtr> FileTable::All() const {
  std::vector<FilePtr> files;
  for (const Shard& shard : shards_) {
    MutexLock lock(shard.mu);
    for (const auto& [inode, file] : shard.files) files.push_back(file);
  }
  return files;
}

FilePtr FileTable::Remove(InodeId inode) {
  Shard& shard = ShardOf(inode);
  MutexLock lock(shard.mu);
  const auto entry = shard.files.extract(inode);
  return entry ? entry.mapped() : nullptr;
}

}  // namespace curvefs::data
