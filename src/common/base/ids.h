// Strongly typed ids. The compiler rejects one kind of id where another is expected. Zero means "none".
#pragma once

#include <compare>
#include <cstddef>
#include <cstdint>
#include <functional>

namespace curvefs {

template <typename Tag, typename Rep>
struct StrongId {
  using rep = Rep;
  Rep value = 0;

  constexpr StrongId() = default;
  constexpr explicit StrongId(Rep v) : value(v) {}
  friend constexpr auto operator<=>(StrongId, StrongId) = default;
  constexpr explicit operator bool() const { return value != 0; }

  template <typename H>
  friend H AbslHashValue(H h, StrongId id) {
    return H::combine(std::move(h), id.value);
  }
};

using FsId = StrongId<struct FsIdTag, uint32_t>;                // Starts at 1.
using PartitionId = StrongId<struct PartitionIdTag, uint32_t>;  // At most 24 bits.
using InodeId = StrongId<struct InodeIdTag, uint64_t>;          // Never reused.
// Identifies a stored object. Increasing, never reused.
using ObjectId = StrongId<struct ObjectIdTag, uint64_t>;

using SnapshotId = StrongId<struct SnapshotIdTag, uint32_t>;  // Increasing, never reused.

// The position of a batch in a copyset's log. Positions start at 1 and have no gaps; 0 precedes the first.
using Seq = uint64_t;

// An inode id consists of the id of the partition that created it (24 bits) and a counter (40 bits).
inline constexpr int kInodeCounterBits = 40;
inline constexpr uint64_t kInodeCounterMask = (uint64_t{1} << kInodeCounterBits) - 1;
inline constexpr InodeId kRootInode{1};

constexpr PartitionId PartitionOf(InodeId id) {
  return PartitionId(static_cast<uint32_t>(id.value >> kInodeCounterBits));
}
constexpr InodeId MakeInodeId(PartitionId partition, uint64_t counter) {
  return InodeId((uint64_t{partition.value} << kInodeCounterBits) | (counter & kInodeCounterMask));
}

// A mount presents the inodes of snapshots in these partitions (client/features/snapshots/snapshot_meta.h).
// Real partitions have lower ids.
inline constexpr PartitionId kFirstSnapshotPartition{0x800000}, kSnapshotsDirectoryPartition{0xfffffe};
inline constexpr InodeId kSnapshotsDirectory = MakeInodeId(kSnapshotsDirectoryPartition, 1);
constexpr bool IsSnapshotInode(InodeId id) {
  return PartitionOf(id) >= kFirstSnapshotPartition && PartitionOf(id) <= kSnapshotsDirectoryPartition;
}

}  // namespace curvefs

template <typename Tag, typename Rep>
struct std::hash<curvefs::StrongId<Tag, Rep>> {
  size_t operator()(curvefs::StrongId<Tag, Rep> id) const noexcept { return std::hash<Rep>()(id.value); }
};
