// ChangeFinder determines whether the files of a partition have changed since a snapshot, for the health
// checks of the schedules. It compares the saved versions of inodes and quotas with the live records, so the
// result survives a restart and depends on no clock. Access times, compaction and the expiry of the trash do
// not count.
//
// Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <map>
#include <string>
#include <utility>

#include "common/base/ids.h"
#include "meta/kv/view.h"

namespace curvefs::metaserver {

class ChangeFinder {
 public:
  // `applied` must outlive this object.
  explicit ChangeFinder(const kv::View& applied) : state_(applied) {}

  // Returns the newest snapshot that is known to lack a change, or 0. Each call starts or continues a pass
  // over the versions, and does a bounded amount of work. A later call thus reports what Continue has found.
  SnapshotId NewestOutdatedSnapshot(FsId fs, PartitionId partition);
  // Advances one unfinished pass. Call it about once a second.
  void Continue();
  void Clear() { passes_.clear(); }

 private:
  struct Pass {
    SnapshotId outdated;
    std::string cursor;  // Empty unless the pass is unfinished.
  };
  using Passes = std::map<std::pair<FsId, PartitionId>, Pass>;
  void Advance(Passes::value_type& entry, size_t max_versions);

  const kv::View& state_;
  Passes passes_;
};

}  // namespace curvefs::metaserver
