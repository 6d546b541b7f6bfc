// LocalMeta: the metadata service of a standalone mount. It calls the copyset in this process directly.
#pragma once

#include <functional>
#include <string>
#include <utility>

#include "client/features/snapshots/snapshot_client.h"
#include "client/meta/meta_client.h"
#include "meta/copyset/standalone_store.h"

namespace curvefs::fs {

class LocalMeta final : public client::MetaClient, public client::QuotaClient, public client::SnapshotClient {
 public:
  // `copyset` must outlive this object. If `durable` is set, namespace and attribute mutations are synced
  // before they return.
  LocalMeta(metaserver::StandaloneStore& copyset, bool durable) : copyset_(copyset), durable_(durable) {}

  FsId fs() const override { return copyset_.fs().fs; }
  FsId object_fs() const override { return copyset_.super().object_fs(); }
  InodeId root() const override { return root_; }
  void SetRoot(InodeId root) { root_ = root; }  // Not thread-safe; call it before any operation.

  Result<meta::AnyReply> ExecuteAny(const meta::AnyOp& op) override;
  Result<meta::Inode> CreateOpen(const meta::CreateOp& op) override;

  Result<std::vector<meta::ChunkRecord>> GetChunkRecords(InodeId inode, uint64_t offset,
                                                         uint64_t len) override;
  Result<std::vector<Result<meta::AppendReply>>> AppendChunks(
      const std::vector<meta::AppendRequest>& requests) override;
  Result<std::vector<Status>> ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) override;
  std::vector<meta::SharedObject> NextUnderusedPacks(uint32_t max) override;
  Result<ObjectId> AllocateObjectIds(PartitionId partition, uint32_t n) override;

  std::vector<PartitionId> KnownPartitions(bool) override { return copyset_.partitions(); }
  void ReleaseOrphan(InodeId inode) override { copyset_.ReleaseOrphan(inode); }
  Status Sync() override;
  client::QuotaClient& quotas() override { return *this; }
  Result<client::MetaUsage> Usage() override;
  Status TrackUsage() override { return copyset_.TrackUsage(); }
  bool tracks_usage() const override { return copyset_.tracks_usage(); }
  Result<client::DirUsage> UsageBelow(InodeId dir) override;
  Status AnnounceLength(InodeId file, uint64_t end, bool exactly) override {
    return copyset_.AnnounceLength(file, end, exactly);
  }
  Result<int64_t> HeadroomBytes(InodeId file) override { return copyset_.HeadroomBytes(file); }
  std::vector<client::Limit> LimitsAbove(InodeId inode) override;
  Status SetQuota(InodeId dir, const meta::Quota& quota) override;
  Result<std::vector<client::Limit>> ListQuotas() override;
  Result<std::vector<client::Limit>> ListOwners() override;
  Result<std::vector<InodeId>> CheckUsage(bool repair) override { return copyset_.CheckUsage(repair); }
  std::string StatsText() override;

  meta::FsContext context() const override {
    return {fs(), copyset_.super().hash_seed, copyset_.super().chunk_size};
  }
  Result<std::vector<PartitionId>> ListPartitions() override { return copyset_.partitions(); }
  Result<proto::ReadSnapshotResponse> ReadSnapshot(PartitionId partition,
                                                   proto::ReadSnapshotRequest request) override;
  Result<proto::UpdateSnapshotsResponse> UpdateSnapshots(PartitionId partition,
                                                         proto::UpdateSnapshotsRequest request) override;
  Status Capture(SnapshotId id, const std::string& secret, client::Consistency consistency) override;
  Result<SnapshotId> TakeCut() override;
  Status UpdateDirectoryCatalog(proto::UpdateDirectoryCatalogRequest request) override;
  Result<proto::RemoveEntriesResponse> RemoveEntries(proto::RemoveEntriesRequest request) override;
  Result<proto::CloneEntriesResponse> CloneEntries(proto::CloneEntriesRequest request) override;
  Result<proto::ImportEntriesResponse> ImportEntries(proto::ImportEntriesRequest request) override;

 private:
  template <typename Op>
  Result<typename Op::Reply> Run(const Op& op);
  Result<meta::CloneReply> Run(const meta::CloneRangeOp& op);

  metaserver::StandaloneStore& copyset_;
  InodeId root_ = kRootInode;
  const bool durable_;
};

}  // namespace curvefs::fs
