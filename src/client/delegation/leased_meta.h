// LeasedMeta is the MetaClient of a cluster mount that acquires the write lease (write_lease.h) while it is
// the only user of the file system. Under the lease it evaluates operations locally, with the same functions
// as a metaserver. Everything else goes to ClusterMeta.
//
// Mutations under the lease are committed when Sync returns, and otherwise within about 10 ms. Thread-safe.
#pragma once

#include <memory>
#include <set>
#include <string>
#include <vector>

#include "base/deferred_task.h"
#include "base/mutex.h"
#include "client/cluster_meta.h"
#include "client/delegation/write_lease.h"
#include "client/meta_client.h"

namespace curvefs::client {

class LeasedMeta final : public MetaClient {
 public:
  // `below` must have a single partition (ClusterMeta::SoleCopyset) and outlive this object. LeasedMeta sets
  // the `context`, `before_taking` and `before_giving_back` fields of `lease` itself.
  LeasedMeta(ClusterMeta& below, WriteLease::Options lease);

  // Sends the pending mutations and releases the lease. Call before ClusterMeta::Finish.
  void Finish();
  // Fails the calls that are waiting. Used during shutdown, before ClusterMeta::Stop.
  void Stop() { lease_.Stop(); }
  DeferredFlush& deferred_flush() { return lease_; }

  FsId fs() const override { return below_.fs(); }
  InodeId root() const override { return below_.root(); }

  Result<meta::AnyReply> ExecuteAny(const meta::AnyOp& op) override;
  Status NoteAccess(InodeId inode, Timestamp time) override;

  Result<std::vector<meta::ChunkRecord>> GetChunkRecords(InodeId inode, uint64_t offset,
                                                         uint64_t len) override;
  Result<std::vector<Result<meta::AppendReply>>> AppendChunks(
      const std::vector<meta::AppendRequest>& requests) override;
  Result<std::vector<Status>> ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) override;
  std::vector<meta::SharedObject> NextUnderusedPacks(uint32_t max) override {
    return below_.NextUnderusedPacks(max);
  }
  // The allocation is committed on return, because objects get these ids before their records are committed.
  Result<ObjectId> AllocateObjectIds(uint32_t n) override;

  Result<meta::Inode> OpenInode(InodeId inode) override;
  void NoteClosed(InodeId inode) override { below_.NoteClosed(inode); }
  Result<meta::Inode> CreateOpen(const meta::CreateOp& request) override;
  bool shared() const override { return true; }
  Duration AttrTtl(const meta::Inode& inode) override;
  bool DentryLeaseHolds(InodeId parent, std::string_view name, InodeId dir) override;
  void WatchAttributes(AttributeWatcher watcher) override { below_.WatchAttributes(std::move(watcher)); }
  void WatchLocks(std::function<void(InodeId)> lost) override { below_.WatchLocks(std::move(lost)); }
  Status SetLock(InodeId inode, const meta::FileLock& lock) override;
  Result<std::optional<meta::FileLock>> LockConflict(InodeId inode, const meta::FileLock& wanted) override;
  bool HoldsLock(InodeId inode, const std::function<bool(const meta::FileLock&)>& which) override;
  Status CheckLocks(InodeId inode) override { return below_.CheckLocks(inode); }
  bool ReleaseLocks(InodeId inode, const std::function<bool(const meta::FileLock&)>& which) override;
  void ReleaseOrphan(InodeId inode) override;
  Status Sync() override;
  uint64_t LostWriteCount() override { return lease_.counters().lost + below_.LostWriteCount(); }
  Result<MetaUsage> Usage() override;

  Status TrackUsage() override { return below_.TrackUsage(); }
  bool tracks_usage() const override { return below_.tracks_usage(); }
  Result<DirUsage> UsageBelow(InodeId dir) override { return below_.UsageBelow(dir); }
  Status AnnounceLength(InodeId file, uint64_t end, bool exactly) override {
    return below_.AnnounceLength(file, end, exactly);
  }
  std::vector<Limit> LimitsAbove(InodeId inode) override;
  Status SetQuota(InodeId dir, const meta::Quota& quota) override { return below_.SetQuota(dir, quota); }
  Result<std::vector<Limit>> ListQuotas() override { return below_.ListQuotas(); }
  Result<std::vector<InodeId>> CheckUsage(bool repair) override { return below_.CheckUsage(repair); }
  std::string StatsText() override;

 private:
  static constexpr auto kNothing = [](const auto&) {};
  // Under the lease, evaluates `f` locally and passes its result to `then` before the lease can be released.
  // Otherwise calls `ask`.
  template <typename F, typename Ask, typename Then = decltype(kNothing)>
  auto Read(F f, Ask ask, Then then = kNothing) -> decltype(ask());
  template <typename F, typename Ask, typename Then = decltype(kNothing)>
  auto Change(F f, Ask ask, Then then = kNothing) -> decltype(ask());
  template <typename Op>
  Result<typename Op::Reply> Run(const Op& op);
  WriteLease::Options Complete(WriteLease::Options options);
  void ReclaimOrphans();

  ClusterMeta& below_;
  RemoteMeta& remote_;
  Mutex mu_;                                             // A leaf lock.
  std::set<InodeId> appending_ CURVEFS_GUARDED_BY(mu_);  // Files whose append lock is a section of the lease.
  std::vector<InodeId> orphans_ CURVEFS_GUARDED_BY(mu_);
  Status failure_ CURVEFS_GUARDED_BY(mu_);  // Reported by the next Sync().
  WriteLease lease_;
  DeferredTask reclaim_;
};

}  // namespace curvefs::client
