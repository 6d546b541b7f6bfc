// The SnapshotClient of a cluster file system.
#pragma once

#include "client/features/snapshots/snapshot_client.h"
#include "client/meta/cluster_meta.h"

namespace curvefs::client {

class ClusterSnapshots final : public SnapshotClient {
 public:
  // Receives the number of entries that a request has cloned or imported into a directory.
  using EntryCounter = std::function<void(InodeId dir, uint64_t entries)>;

  // `meta` must outlive this object. `count_entries` may be null.
  explicit ClusterSnapshots(ClusterMeta& meta, EntryCounter count_entries = nullptr)
      : meta_(meta), count_entries_(std::move(count_entries)) {}

  meta::FsContext context() const override { return meta_.context(); }
  std::shared_ptr<MetadataBudget> budget() const override { return meta_.router().budget(); }
  Timestamp Now() const override { return meta_.clock().Wall(); }
  Result<std::vector<PartitionId>> ListPartitions() override;
  Result<proto::ReadSnapshotResponse> ReadSnapshot(PartitionId partition,
                                                   proto::ReadSnapshotRequest request) override;
  Result<proto::UpdateSnapshotsResponse> UpdateSnapshots(PartitionId partition,
                                                         proto::UpdateSnapshotsRequest request) override;
  Result<SnapshotId> ResolveName(std::string_view name) override;
  Status Capture(SnapshotId id, const std::string& secret, Consistency consistency) override;
  bool confined() const override { return meta_.confined(); }
  Status RecallBelow(InodeId dir) override;
  Result<SnapshotId> TakeCut() override;
  Status UpdateDirectoryCatalog(proto::UpdateDirectoryCatalogRequest request) override;
  Result<proto::RemoveEntriesResponse> RemoveEntries(proto::RemoveEntriesRequest request) override;
  Result<proto::CloneEntriesResponse> CloneEntries(proto::CloneEntriesRequest request) override;
  Result<proto::ImportEntriesResponse> ImportEntries(proto::ImportEntriesRequest request) override;

 private:
  ClusterMeta& meta_;
  const EntryCounter count_entries_;
};

}  // namespace curvefs::client
