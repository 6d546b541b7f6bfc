#include "client/meta/directory_placer.h"

#include <algorithm>
#include <utility>

namespace curvefs::client {
namespace {

constexpr size_t kRememberedDirectories = 10'000;  // Per generation.
// A program that prepares this many empty directories in a row probably fills them independently.
constexpr uint64_t kSiblingsToSpread = 3;

}  // namespace

void DirectoryPlacer::SetPartitions(std::span<const Routes::Partition> partitions) {
  partitions_.assign(partitions.begin(), partitions.end());
  if (!std::ranges::is_sorted(partitions_, {}, &Routes::Partition::id))
    std::ranges::sort(partitions_, {}, &Routes::Partition::id);
  targets_.clear();
  const bool any_roomy = std::ranges::any_of(partitions, [](const auto& p) { return p.grows && !p.crowded; });
  for (const Routes::Partition& partition : partitions) {
    if (partition.grows && !(partition.crowded && any_roomy)) targets_.push_back(partition.id);
  }
}

bool DirectoryPlacer::WantsToLeave(InodeId parent, const Routes::Partition& partition) const {
  // In a directory that this mount has not created, other mounts may be starting trees too.
  const bool own = created_.contains(parent) || created_earlier_.contains(parent);
  return !own || siblings_ >= kSiblingsToSpread || partition.crowded || !partition.grows;
}

PartitionId DirectoryPlacer::Place(InodeId parent) {
  siblings_ = std::exchange(last_parent_, parent) == parent ? siblings_ + 1 : 1;
  budget_ = std::min(budget_ + 1, kMaxSpreadBurst * kCreationsPerSpread);
  const auto partition =
      std::ranges::lower_bound(partitions_, PartitionOf(parent), {}, &Routes::Partition::id);
  if (targets_.empty() || partition == partitions_.end() || partition->id != PartitionOf(parent) ||
      !WantsToLeave(parent, *partition))
    return PartitionOf(parent);
  // The root is on every path and is seldom delegated, and a full partition must not continue to grow.
  if (parent != kRootInode && partition->grows) {
    if (budget_ < kCreationsPerSpread) return PartitionOf(parent);
    budget_ -= kCreationsPerSpread;
  }
  return targets_[next_++ % targets_.size()];
}

void DirectoryPlacer::NoteNewDirectory(InodeId dir) {
  if (created_.size() == kRememberedDirectories) created_earlier_ = std::exchange(created_, {});
  created_.insert(dir);
}

void DirectoryPlacer::NoteFile(uint64_t count) {
  siblings_ = 0;
  budget_ = std::min(budget_ + count, kMaxSpreadBurst * kCreationsPerSpread);
}

}  // namespace curvefs::client
