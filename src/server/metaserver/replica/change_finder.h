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

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "meta/kv/view.h"
#include "meta/model/version_index.h"

namespace curvefs::metaserver {

class ChangeFinder {
 public:
  // The arguments must outlive this object.
  ChangeFinder(const kv::View& applied, const meta::VersionIndex& index) : state_(applied), index_(index) {}

  // Returns the newest snapshot that is known to lack a change, or 0. Each call starts or continues a pass
  // over the versions, and does a bounded amount of work. A later call thus reports what Continue has found.
  SnapshotId NewestOutdatedSnapshot(FsId fs, PartitionId partition);
  // Returns when a record first changed after each of the last few snapshots. The time is zero for a change
  // that precedes this leader, or that its first pass has not ruled out yet.
  using FirstChanges = std::map<SnapshotId, SteadyTime>;
  FirstChanges ListFirstChanges(FsId fs, SteadyTime now);
  // Advances one unfinished pass, and notes first changes. Call it about once a second.
  void Continue(SteadyTime now);
  void Clear() {
    passes_.clear();
    first_changes_.reset();
  }

 private:
  void NoteFirstChanges(SteadyTime now);

  struct Pass {
    SnapshotId outdated;
    std::string cursor;  // Empty unless the pass is unfinished.
    // The index is empty after a restart, so only the first pass can reveal the versions from before it.
    bool is_first = true;
    SnapshotId newest_in_first;   // The newest snapshot of which the first pass has seen a version.
    SnapshotId possibly_changed;  // The same once that pass has ended, and until then the newest snapshot.
  };
  using Passes = std::map<std::pair<FsId, PartitionId>, Pass>;
  void Advance(Passes::value_type& entry, size_t max_versions);

  const kv::View& state_;
  const meta::VersionIndex& index_;
  Passes passes_;
  std::optional<std::map<FsId, FirstChanges>> first_changes_;  // Unset until the first call of Continue.
};

}  // namespace curvefs::metaserver
