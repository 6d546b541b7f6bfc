// ClusterMeta is the MetaClient of a cluster file system, whose partitions are stored in one or more
// copysets.
//
// It sends each operation to the copyset that holds its inode or parent directory (PartitionRouter). An
// operation that needs records from several copysets runs as a transaction (TransactionClient).
// DirectoryPlacer chooses the partition of a new directory; every other inode is created in its parent's
// partition. A mutation under a delegation (docs/design/coherence.md) is durable after Sync(), and any other
// when it is acknowledged.
//
// Thread-safe, except where a function says otherwise.
#pragma once

#include <atomic>
#include <memory>
#include <string>
#include <vector>

#include "client/meta/cluster_quotas.h"
#include "client/meta/meta_client.h"
#include "client/meta/partition_router.h"
#include "client/meta/transaction_client.h"

namespace curvefs::client {

// ClusterMeta sets `client.when_locked` itself.
using ClusterMetaOptions = RouterOptions;

class ClusterMeta final : public MetaClient {
 public:
  // Opens a session with the copyset of the root directory. Returns the errors of CopysetClient::Open().
  static Result<std::unique_ptr<ClusterMeta>> Open(ClusterMetaOptions options);
  ~ClusterMeta() override;

  // Fails the calls that are waiting, and limits later calls to one attempt. Used during shutdown.
  void Stop();
  // Commits the queued operations, and sends deferred access times on a best-effort basis. Call at unmount.
  Status Finish();

  // Fetches the block size, the chunk size and object_fs(). Call before other threads use this object.
  Result<Layout> FetchLayout();
  // Sets the directory that is mounted. Call before other threads use this object.
  void SetRoot(InodeId root) { root_ = root; }
  // Likewise, sets the root of the file system, which in a fork need not be kRootInode.
  void SetFsRoot(InodeId root) { context_.root = root; }
  // Likewise, declares that the token is confined to a subtree.
  void SetConfined(bool confined) { confined_ = confined; }
  bool confined() const { return confined_; }
  // Leaves the repacking of underused packs to a maintenance service, or resumes it.
  void PauseRepacking(bool paused) { repacking_paused_ = paused; }
  // With a limit, close(2) must be able to report that the data does not fit. A tenant must be able to return
  // its delegations while the store is unreachable.
  bool MayDeferData() const { return !quotas_.limits().any() && !confined_; }
  const meta::FsContext& context() const { return context_; }
  // The clock of the leader of partition 0. See LeaderClock.
  const Clock& clock() const { return *clock_; }
  TransactionClient& transactions() { return transactions_; }
  PartitionRouter& router() { return router_; }
  // Discovers new partitions and forgets completed transactions. Call it every few seconds from a single
  // thread; most calls do nothing.
  void RunMaintenance();

  FsId fs() const override { return context_.fs; }
  FsId object_fs() const override;  // Requires a successful FetchLayout.
  InodeId root() const override { return root_; }
  InodeId fs_root() const override { return context_.root; }
  std::vector<PartitionId> KnownPartitions(bool refresh) override;

  Result<meta::AnyReply> ExecuteAny(const meta::AnyOp& op) override;
  Result<meta::Inode> CreateIn(PartitionId partition, const meta::CreateOp& request) override;

  Result<std::vector<meta::ChunkRecord>> GetChunkRecords(InodeId inode, uint64_t offset,
                                                         uint64_t len) override;
  // Returns kCrossDevice unless all files are in one partition. So does ReplaceChunks().
  Result<std::vector<Result<meta::AppendReply>>> AppendChunks(
      const std::vector<meta::AppendRequest>& requests) override;
  Result<std::vector<Status>> ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) override;
  // Scans the partitions in turn, one batch per call, and pauses after a full pass. Call from a single
  // thread.
  std::vector<meta::SharedObject> NextUnderusedPacks(uint32_t max) override;
  Result<ObjectId> AllocateObjectIds(PartitionId partition, uint32_t n) override;

  Result<meta::Inode> CreateOpen(const meta::CreateOp& request) override;
  void ReleaseOrphan(InodeId) override {}
  Status Sync() override;
  ClusterQuotas& quotas() override { return quotas_; }
  std::string StatsText() override;

 private:
  explicit ClusterMeta(ClusterMetaOptions options);
  void ReportIfOpen(const meta::Inode& deleted);

  meta::FsContext context_;
  std::shared_ptr<const Clock> clock_;
  FsId object_fs_;
  InodeId root_ = kRootInode;
  PartitionRouter router_;
  TransactionClient transactions_{router_, context_};
  ClusterQuotas quotas_{router_, *this};
  bool confined_ = false;

  // Used only by RunMaintenance().
  SteadyTime routes_refreshed_at_ = Clock::System().Steady();

  std::atomic<bool> repacking_paused_{false};
  // The position of the scan for underused packs.
  PartitionId scan_partition_;
  std::string scan_cursor_;
  SteadyTime scan_paused_until_{};
};

}  // namespace curvefs::client
