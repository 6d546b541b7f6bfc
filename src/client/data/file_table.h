// FileTable lets the data layer find the write buffer of a file by its inode id. An entry exists while the
// buffer has data or a reference.
#pragma once

#include <unordered_map>
#include <vector>

#include "client/data/budget.h"
#include "client/data/dirty_file.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"

namespace curvefs::data {

// Thread-safe.
class FileTable {
 public:
  explicit FileTable(Budget& budget) : budget_(budget) {}

  // Returns null if the file has no entry.
  FilePtr Find(InodeId inode) const;
  FilePtr FindOrCreate(InodeId inode);
  // Drops the caller's reference. Removes the entry if the file is clean and has no other users.
  void Release(FilePtr file);
  // Removes the entry unconditionally and returns it, or null if there is none.
  FilePtr Remove(InodeId inode);
  std::vector<FilePtr> All() const;

 private:
  static constexpr size_t kShards = 64;
  struct Shard {
    mutable Mutex mu;
    std::unordered_map<InodeId, FilePtr> files CURVEFS_GUARDED_BY(mu);
  };
  Shard& ShardOf(InodeId inode) { return shards_[inode.value % kShards]; }
  const Shard& ShardOf(InodeId inode) const { return shards_[inode.value % kShards]; }

  Budget& budget_;
  Shard shards_[kShards];
};

}  // namespace curvefs::data
