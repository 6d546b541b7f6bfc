// SpaceService is the space allocator of a volume as a client sees it. meta/model/volume_space.h has the
// rules. ClusterSpace implements it with RPCs, and a standalone file system on its own copyset.
#pragma once

#include <cstdint>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/model/volume_space.h"

namespace curvefs::client {

// Implementations are thread-safe, and all methods may block.
class SpaceService {
 public:
  virtual ~SpaceService() = default;

  struct Lease {
    uint64_t owner = 0;  // The owner of this client's reservation in the partition.
    SteadyTime until;    // A write to that reservation may start until then.
  };
  // Sends a request only if the lease is about to expire. A new owner means that the old reservation is lost.
  virtual Result<Lease> CurrentLease(PartitionId partition) = 0;
  virtual std::vector<PartitionId> Partitions() = 0;

  // See ListSpaceRequest in meta/proto/space.proto.
  struct Listing {
    uint64_t object_bytes = 0;
    bool purging = false;
    meta::VolumeRecord volume;  // Zero except in partition 0.
    uint64_t owner = 0;
    VolumeExtents extents;
  };
  virtual Result<Listing> List(PartitionId partition, bool reclaimable, uint64_t owner) = 0;

  // These correspond to the functions of meta/model/volume_space.h. After an error that is MayHaveHappened,
  // the extents are in either account.
  virtual Result<uint64_t> Init(uint64_t size) = 0;
  struct Allocation {
    VolumeExtents extents;
    uint64_t pool_bytes = 0;  // After the allocation.
  };
  // Allocates up to `size` bytes, preferably at `left_offset`.
  virtual Result<Allocation> Allocate(uint64_t owner, uint64_t size, uint64_t left_offset) = 0;
  virtual Status Deallocate(uint64_t owner, const VolumeExtents& extents) = 0;
  virtual Status Move(const meta::SpaceAccount& from, const meta::SpaceAccount& to,
                      const VolumeExtents& extents) = 0;

  // Repeats Init until the volume has at least `size` bytes, rounded down to whole blocks.
  Status GrowTo(uint64_t size) {
    for (uint64_t reached = 0; reached + kVolumeBlockBytes <= size;) {
      ASSIGN_OR_RETURN(reached, Init(size));
    }
    return {};
  }
};

}  // namespace curvefs::client
