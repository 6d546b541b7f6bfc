// The uncommitted data of each file, and the table that finds it by inode.
//
// Lock order of the data layer:
//   1. DirtyFile::flush_mu, the only lock that is held during I/O
//   2. the mutex of a FileTable shard
//   3. DirtyFile::mu
//   4. the mutex of any other class
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <unordered_map>
#include <vector>

#include "base/clock.h"
#include "base/ids.h"
#include "base/mutex.h"
#include "base/status.h"
#include "data/budget.h"
#include "data/dirty_map.h"
#include "data/flush_lock.h"

namespace curvefs::data {

// The write cache's state for one file. It exists while the file has uncommitted data or a thread uses it.
struct DirtyFile {
  DirtyFile(InodeId i, Budget& budget) : inode(i), dirty(budget), flushing(budget), discarding(budget) {}
  const InodeId inode;

  // Held by a flush, by MutateRange, and by a compaction while it commits.
  FlushLock flush_mu CURVEFS_ACQUIRED_BEFORE(mu);

  // Guards the maps. Changing `flushing` or `discarding` requires flush_mu as well.
  mutable Mutex mu;
  DirtyMap dirty CURVEFS_GUARDED_BY(mu);
  DirtyMap flushing CURVEFS_GUARDED_BY(mu);  // Being stored. Reads use it until its records are committed.
  // Removed by a MutateRange that has not committed yet. Reads use it, but it does not count for the length.
  DirtyMap discarding CURVEFS_GUARDED_BY(mu);
  SteadyTime oldest CURVEFS_GUARDED_BY(mu);       // When the oldest data in `dirty` was written.
  std::atomic<uint64_t> dirty_bytes{0};           // An estimate of dirty.bytes() that needs no lock.
  bool forgotten CURVEFS_GUARDED_BY(mu) = false;  // The file has been deleted.
  std::atomic<uint32_t> failures{0};              // Consecutive failed flushes.
  // When a background flush gives way to a MutateRange that waits to discard some of its data.
  std::atomic<SteadyTime> cancel_flush_at{SteadyTime::max()};
  // kNoSpace or kQuotaExceeded if the last flush failed that way. Further writes are then rejected, so that
  // one file cannot fill the cache.
  std::atomic<Code> space_error{Code::kOk};

  // These fields belong to the FlushQueue, whose mutex guards them.
  bool scheduled = false;  // The file is queued for the time `due`.
  SteadyTime due;
  bool urgent = false;   // The file is queued because it has a full block.
  bool claimed = false;  // A flush thread is working on the file.

  // Returns `flushing`, which the holder of flush_mu may read without `mu`.
  const DirtyMap& being_stored() const CURVEFS_REQUIRES(flush_mu) CURVEFS_NO_THREAD_SAFETY_ANALYSIS {
    return flushing;
  }
};
using FilePtr = std::shared_ptr<DirtyFile>;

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
