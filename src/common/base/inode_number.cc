#include "common/base/inode_number.h"

namespace curvefs {
namespace {

// A dense number consists of kDenseBit, an optional kWideCounterBit, a partition index and the counter.
constexpr uint64_t kDenseBit = uint64_t{1} << 52, kWideCounterBit = uint64_t{1} << 51;
constexpr int kNarrowCounterBits = 32;
constexpr uint32_t kFixedPartitions = 16;  // The highest partition ids wrap around to the lowest indexes.
constexpr uint32_t kPartitionIndexMask = kFirstSnapshotPartition.value - 1;
// Moves the ids of high real partitions out of the dense range.
constexpr uint64_t kDisplacedBit = uint64_t{1} << 62;

}  // namespace

uint64_t InodeNumberOf(InodeId id) {
  if (IsMirrorInode(id)) id.value -= kMirrorOffset;
  if (PartitionOf(id) < kFirstSnapshotPartition)
    return id.value < kDenseBit ? id.value : id.value | kDisplacedBit;
  const uint64_t index = (PartitionOf(id).value + kFixedPartitions) & kPartitionIndexMask;
  const uint64_t counter = id.value & kInodeCounterMask;
  const bool wide = (counter >> kNarrowCounterBits) != 0;
  const uint64_t dense = (index << (wide ? kInodeCounterBits : kNarrowCounterBits)) | counter;
  return dense < kWideCounterBit ? kDenseBit | (wide ? kWideCounterBit : 0) | dense : id.value;
}

InodeId InodeIdOf(uint64_t number, InodeId root) {
  if (PartitionOf(InodeId(number)) >= kFirstSnapshotPartition) return InodeId(number);
  if (number / kDenseBit != 1)
    return InodeId((number & ~kDisplacedBit) + (IsMirrorInode(root) ? kMirrorOffset : 0));
  const int bits = (number & kWideCounterBit) != 0 ? kInodeCounterBits : kNarrowCounterBits;
  const auto index = static_cast<uint32_t>((number % kWideCounterBit) >> bits);
  const PartitionId partition(kFirstSnapshotPartition.value +
                              ((index - kFixedPartitions) & kPartitionIndexMask));
  return MakeInodeId(partition, number % (uint64_t{1} << bits));
}

}  // namespace curvefs
