// DirectoryPlacer chooses the partition of each directory that one mount creates. See
// docs/design/metadata.md.
//
// A directory stays in its parent's partition, unless it probably starts an independent tree or that
// partition is crowded or full. Leaving costs a transaction, so a budget limits how often it happens.
//
// It does no I/O. Not thread-safe.
#pragma once

#include <cstdint>
#include <span>
#include <unordered_set>
#include <vector>

#include "client/meta/mds/mds_routes.h"
#include "common/base/ids.h"

namespace curvefs::client {

class DirectoryPlacer {
 public:
  // One directory may leave its partition per this many inodes that the mount creates, after a first burst.
  static constexpr uint64_t kCreationsPerSpread = 100, kMaxSpreadBurst = 128;

  explicit DirectoryPlacer(uint64_t seed) : next_(seed) {}

  void SetPartitions(std::span<const Routes::Partition> partitions);
  // Returns the partition for a new subdirectory of `parent`.
  PartitionId Place(InodeId parent);
  void NoteNewDirectory(InodeId dir);
  void NoteFile(uint64_t count = 1);  // For new inodes other than directories.

 private:
  bool WantsToLeave(InodeId parent, const Routes::Partition& partition) const;

  std::vector<Routes::Partition> partitions_;  // Sorted by id.
  std::vector<PartitionId> targets_;           // Those that receive the directories that leave.
  uint64_t next_;                              // Rotates through `targets_`.
  uint64_t budget_ = kMaxSpreadBurst * kCreationsPerSpread;
  // The directories that this mount has created recently, in two generations.
  std::unordered_set<InodeId> created_, created_earlier_;
  InodeId last_parent_;
  uint64_t siblings_ = 0;  // The directories created in `last_parent_` with nothing else in between.
};

}  // namespace curvefs::client
