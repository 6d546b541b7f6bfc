// A VolumeAllocator without metadata. Not thread-safe.
#pragma once

#include <vector>

#include "store/volume/volume_store.h"

namespace curvefs::test {

struct FakeAllocator final : store::VolumeAllocator {
  // The free space consists of pieces of `piece_bytes` with a gap after each.
  FakeAllocator(uint64_t volume_bytes, uint64_t piece_bytes) {
    for (uint64_t at = kVolumeHeaderBytes; at + piece_bytes <= volume_bytes;
         at += piece_bytes + kVolumeBlockBytes)
      free.Add({at, piece_bytes});
  }

  Result<VolumeLocation> Allocate(PartitionId, uint64_t bytes, Purpose) override {
    if (bytes > free.bytes()) return Fail(Code::kNoSpace);
    return VolumeLocation{.owner = 1, .extents = free.Take(bytes)};
  }
  Result<SteadyTime> WriteDeadline(PartitionId, const VolumeLocation&) override { return deadline; }
  void EndWrite(PartitionId partition, const VolumeLocation& location, Outcome outcome) override {
    outcomes.push_back(outcome);
    if (outcome == Outcome::kFailed) Free(partition, location);
  }
  void Free(PartitionId, const VolumeLocation& location) override {
    for (const VolumeExtent& extent : location.extents) CURVEFS_CHECK(free.Add(extent) == extent.length);
  }
  DiskSpace Space() override { return {.total_bytes = 2 * free.bytes(), .free_bytes = free.bytes()}; }

  ExtentSet free;
  Result<SteadyTime> deadline = SteadyTime::max();
  std::vector<Outcome> outcomes;
};

}  // namespace curvefs::test
