// The SpaceService of a cluster file system. The owner of a reservation is the session with the copyset of
// its partition.
#pragma once

#include <vector>

#include "client/features/volumes/space_service.h"
#include "client/meta/cluster_meta.h"

namespace curvefs::client {

class ClusterSpace final : public SpaceService {
 public:
  // `meta` must outlive the last call.
  explicit ClusterSpace(ClusterMeta& meta);

  Result<Lease> CurrentLease(PartitionId partition) override;
  std::vector<PartitionId> Partitions() override;
  Result<Listing> List(PartitionId partition, bool reclaimable, uint64_t owner) override;
  Result<uint64_t> Init(uint64_t size) override;
  Result<Allocation> Allocate(uint64_t owner, uint64_t size, uint64_t left_offset) override;
  Status Deallocate(uint64_t owner, const VolumeExtents& extents) override;
  Status Move(const meta::SpaceAccount& from, const meta::SpaceAccount& to,
              const VolumeExtents& extents) override;

 private:
  Result<std::shared_ptr<CopysetClient>> ClientOf(PartitionId partition);

  ClusterMeta& meta_;
};

}  // namespace curvefs::client
