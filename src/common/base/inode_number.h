// Translates between inode ids and the inode numbers that programs see in st_ino and d_ino.
//
// JavaScript and many JSON parsers round integers from 2^53 on, and then take different files for hard links.
// The ids that only a mount presents are larger than that, but sparse, so they are mapped into [2^52, 2^53).
// The numbers in one mount are distinct.
#pragma once

#include "common/base/ids.h"

namespace curvefs {

// A mount of one snapshot presents partition p as kFirstMirrorPartition + p, and shows no live inodes. Its
// inodes can therefore have their live numbers, by which backup programs recognize unchanged files.
inline constexpr PartitionId kFirstMirrorPartition{0xc00000};
inline constexpr uint32_t kMirrorPartitions = 1 << 21;  // Real partitions have lower ids than this.
inline constexpr uint64_t kMirrorOffset = MakeInodeId(kFirstMirrorPartition, 0).value;
constexpr bool IsMirrorInode(InodeId id) {
  return PartitionOf(id).value - kFirstMirrorPartition.value < kMirrorPartitions;
}

// The result is below 2^53 for:
//  - the first 4,096 real partitions, where it equals the id, and their mirrors;
//  - the 16 highest partition ids, which are for fixed purposes such as the virtual files;
//  - about 2^19 partitions from kFirstSnapshotPartition on, or about 2^11 if the counter exceeds 32 bits.
uint64_t InodeNumberOf(InodeId id);

// The inverse of InodeNumberOf, for the mount whose top directory is `root`.
InodeId InodeIdOf(uint64_t number, InodeId root);

}  // namespace curvefs
