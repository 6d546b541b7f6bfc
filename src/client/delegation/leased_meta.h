// LeasedMeta: the metadata service of a file system in a cluster, for a mount that takes its write lease when
// it is alone (write_lease.h): then operations are evaluated here, by the same functions as on a metaserver.
// All else goes to ClusterMeta.
//
// What was changed under the lease is committed when Sync returns, or within some ten milliseconds.
// Thread-safe.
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
  // `below` outlives it, and has a single partition (ClusterMeta::SoleCopyset).
  // `lease`: when it is taken, and for how long an operation waits; the rest is filled in.
  LeasedMeta(ClusterMeta& below, WriteLease::Options lease);

  // Sends what there is, and gives the lease back; before ClusterMeta::Finish.
  void Finish();
  // Who waits fails: for the end of a process. Before ClusterMeta::Stop.
  void Stop() { lease_.Stop(); }
  vfs::KeptBack& kept_back() { return lease_; }

  FsId fs() const override { return below_.fs(); }
  InodeId root() const override { return below_.root(); }

  Result<meta::Inode> Lookup(InodeId parent, std::string_view name) override;
  Result<meta::Inode> GetInode(InodeId inode) override;
  Result<std::vector<Listed>> List(InodeId dir, uint64_t cookie, uint32_t max, bool with_inodes) override;

  Result<meta::Inode> Create(const meta::CreateRequest& request) override;
  Result<meta::Inode> CreateUnnamed(const meta::CreateRequest& request) override;
  Result<meta::Inode> Link(InodeId inode, InodeId parent, std::string_view name) override;
  Result<meta::Inode> Unlink(InodeId parent, std::string_view name, InodeId trash) override;
  Result<meta::Inode> RemoveDirectory(InodeId parent, std::string_view name, InodeId trash) override;
  Result<meta::RenameReply> Rename(const meta::RenameRequest& request) override;

  Result<meta::Inode> SetAttributes(const meta::SetAttrRequest& request) override;
  Status NoteAccess(InodeId inode, Timestamp time) override;
  Result<meta::Inode> SetXattr(const meta::SetXattrRequest& request) override;
  Result<meta::Inode> RemoveXattr(InodeId inode, std::string_view name) override;
  Result<std::string> GetXattr(InodeId inode, std::string_view name) override;
  Result<std::string> ListXattrs(InodeId inode) override;

  Result<std::vector<meta::ChunkRecord>> Records(InodeId inode, uint64_t offset, uint64_t len) override;
  Result<std::vector<Result<meta::AppendReply>>> AppendChunks(
      const std::vector<meta::AppendRequest>& requests) override;
  Result<std::vector<Status>> ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) override;
  std::vector<meta::SharedObject> TakeSparse(uint32_t max) override { return below_.TakeSparse(max); }
  Result<meta::Inode> ZeroRange(InodeId inode, uint64_t offset, uint64_t len, bool kill_suid_gid) override;
  Result<meta::Inode> Allocate(InodeId inode, uint64_t end, bool extend, bool kill_suid_gid) override;
  Result<meta::CloneReply> CloneRange(const meta::CloneRequest& request) override;
  // Committed when it returns: objects are named by them before their records are.
  Result<ObjectId> NewChunks(uint32_t n) override;

  Result<meta::Inode> OpenInode(InodeId inode) override;
  void NoteClosed(InodeId inode) override { below_.NoteClosed(inode); }
  Result<meta::Inode> CreateOpen(const meta::CreateRequest& request) override;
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
  uint64_t Lost() override { return lease_.counters().lost + below_.Lost(); }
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
  // `f` is evaluated here while the lease is held, and `then` runs with what it gave before that can end;
  // else `ask` is called.
  template <typename F, typename Ask, typename Then = decltype(kNothing)>
  auto Read(F f, Ask ask, Then then = kNothing) -> decltype(ask());
  template <typename F, typename Ask, typename Then = decltype(kNothing)>
  auto Change(F f, Ask ask, Then then = kNothing) -> decltype(ask());
  WriteLease::Options Complete(WriteLease::Options options);
  void ReclaimOrphans();

  ClusterMeta& below_;
  RemoteMeta& remote_;
  Mutex mu_;                                             // a leaf
  std::set<InodeId> appending_ CURVEFS_GUARDED_BY(mu_);  // whose append lock is a section of the lease
  std::vector<InodeId> orphans_ CURVEFS_GUARDED_BY(mu_);
  Status failure_ CURVEFS_GUARDED_BY(mu_);  // for whoever syncs next
  WriteLease lease_;
  DeferredTask reclaim_;
};

}  // namespace curvefs::client
