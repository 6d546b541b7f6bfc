// The objects in a replica: a second store that has a copy of the data, and backups of its own. See
// docs/design/snapshots.md.
//
// An object has the same name and the same bytes in both stores, so copying it needs no data key. It is
// copied before the first backup that refers to it, and deleted after the last. All functions block.
#pragma once

#include <atomic>
#include <functional>
#include <vector>

#include "client/data/parallel_loop.h"
#include "client/features/backup/backup.h"
#include "common/base/rate_limiter.h"

namespace curvefs::fs {

// Thread-safe.
class ObjectCopier {
 public:
  struct Options {
    FsId object_fs;
    uint64_t bytes_per_second = 0;  // 0: no limit.
    // Until this time, a missing object is awaited, because a write-back cache may be about to upload it.
    SteadyTime await_until{};
    std::function<Status()> check_cancelled = [] { return Status(); };
  };

  // The stores are below the caches and codecs, and must outlive the copier.
  ObjectCopier(store::ObjectStore& source, store::ObjectStore& replica, Options options)
      : source_(source),
        replica_(replica),
        options_(std::move(options)),
        limiter_(options_.bytes_per_second) {}

  // Makes the objects of the extents durable in the replica, unless it has them. An object that is missing or
  // damaged in the source is only counted, because any client can cause that for its own files.
  Status Copy(std::vector<meta::ChunkRecord> extents);

  uint64_t missing_objects() const { return missing_; }
  uint64_t copied_bytes() const { return copied_bytes_; }

 private:
  Result<bool> CopyObject(store::ObjectName name, const meta::ChunkRecord& extent);
  Status SleepUntil(SteadyTime time);

  store::ObjectStore &source_, &replica_;
  const Options options_;
  RateLimiter limiter_;
  data::ParallelLoop loop_{15};
  std::atomic<uint64_t> missing_{0}, copied_bytes_{0};
};

// Deletes the objects in the replica that none of its retained backups needs, and returns their number.
// Returns kBusy if a backup stays in progress for minutes, because its objects cannot be distinguished from
// unneeded ones.
Result<uint64_t> SweepReplica(const BackupSite& site, const BackupProgress& progress);

}  // namespace curvefs::fs
