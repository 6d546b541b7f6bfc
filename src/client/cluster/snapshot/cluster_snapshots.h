// The SnapshotClient of a cluster file system.
#pragma once

#include "client/cluster/cluster_meta.h"
#include "client/cluster/snapshot/snapshot_client.h"

namespace curvefs::client {

class ClusterSnapshots final : public SnapshotClient {
 public:
  // `meta` must outlive this object.
  explicit ClusterSnapshots(ClusterMeta& meta) : meta_(meta) {}

  meta::FsContext context() const override { return meta_.context(); }
  Result<std::vector<PartitionId>> ListPartitions() override;
  Result<proto::ReadSnapshotResponse> ReadSnapshot(PartitionId partition,
                                                   proto::ReadSnapshotRequest request) override;
  Result<proto::UpdateSnapshotsResponse> UpdateSnapshots(PartitionId partition,
                                                         proto::UpdateSnapshotsRequest request) override;
  Result<SnapshotId> ResolveName(std::string_view name) override;
  Status Capture(SnapshotId id, const std::string& secret) override;
  Result<proto::CloneEntriesResponse> CloneEntries(proto::CloneEntriesRequest request) override;
  Result<proto::ImportEntriesResponse> ImportEntries(proto::ImportEntriesRequest request) override;

 private:
  ClusterMeta& meta_;
};

}  // namespace curvefs::client
