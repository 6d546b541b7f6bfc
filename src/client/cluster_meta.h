// ClusterMeta: the metadata service of a file system in a cluster: its partitions, in one copyset or several.
//
// A call goes to the copyset that has the partition of its inode, or of the directory of its name. What needs
// records of several copysets is a transaction between partitions, carried through from here
// (docs/adr/0011-transactions.md). Directories right below the root are spread over the partitions;
// everything else is made in its directory's. Everything is durable when it is acknowledged.
//
// Thread-safe.
#pragma once

#include <array>
#include <atomic>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "client/cluster_calls.h"
#include "client/mds/mds_routes.h"
#include "client/meta_client.h"
#include "client/rpc/remote_meta.h"

namespace curvefs::client {

struct ClusterMetaOptions {
  CopysetClientOptions client;  // of each copyset, but for which one it is, and who has it
  Routes routes;                // as they are now
  // As they are by now; may block for some seconds. Null: they do not change.
  std::function<Result<Routes>()> find;
  Duration token_spreads{};  // so long a copyset that has not heard of the token is asked again
};

class ClusterMeta final : public MetaClient {
 public:
  // Opens a session with the copyset of the root. Errors: as CopysetClient::Open.
  static Result<std::unique_ptr<ClusterMeta>> Open(ClusterMetaOptions options);
  ~ClusterMeta() override;

  // Calls that wait fail, and those that come do so after one attempt: for the end of a process.
  void Stop();
  // Says what can be said later, if copysets answer soon: at the end of a mount.
  void Finish();
  // Asks how the content of files is cut up; before anybody else calls.
  Result<Layout> LearnLayout();
  // The directory that is mounted; before anybody else calls.
  void SetRoot(InodeId root) { root_ = root; }
  // Of the whole file system. With one partition its copyset keeps to them; with several each mount does, by
  // what was used a second ago.
  void SetLimits(const meta::Quota& limits);
  // All copysets of the file system that answer.
  std::vector<std::shared_ptr<CopysetClient>> Copysets();
  // The one copyset of a file system that has a single partition; both live as long as this. Null: there are
  // more.
  struct Sole {
    CopysetClient* copyset = nullptr;
    RemoteMeta* meta = nullptr;
  };
  Sole SoleCopyset();
  const meta::FsContext& context() const { return context_; }
  // Learns of new partitions, and finishes what clients that are gone have left of their transactions. Call
  // it every few seconds, from one thread; most of the time it does nothing.
  void Upkeep();

  FsId fs() const override { return options_.client.fs; }
  InodeId root() const override { return root_; }

  Result<meta::Inode> Lookup(InodeId parent, std::string_view name) override;
  Result<meta::Inode> GetInode(InodeId inode) override;
  Result<std::vector<Listed>> List(InodeId dir, uint64_t cookie, uint32_t max, bool with_inodes) override;

  Result<meta::Inode> Create(const meta::CreateRequest& request) override;
  Result<meta::Inode> CreateIn(PartitionId partition, const meta::CreateRequest& request) override;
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
  // The files are of one partition (kCrossDevice).
  Result<std::vector<Result<meta::AppendReply>>> AppendChunks(
      const std::vector<meta::AppendRequest>& requests) override;
  Result<std::vector<Status>> ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) override;
  // Some of one partition after the other, then none for a while. From one thread.
  std::vector<meta::SharedObject> TakeSparse(uint32_t max) override;
  Result<meta::Inode> ZeroRange(InodeId inode, uint64_t offset, uint64_t len, bool kill_suid_gid) override;
  Result<meta::Inode> Allocate(InodeId inode, uint64_t end, bool extend, bool kill_suid_gid) override;
  // kCrossDevice: files of different partitions share no objects; the content is to be copied.
  Result<meta::CloneReply> CloneRange(const meta::CloneRequest& request) override;
  // All of partition 0, so that none is given out twice in the file system.
  Result<ObjectId> NewChunks(uint32_t n) override;

  Result<meta::Inode> OpenInode(InodeId inode) override;
  void NoteClosed(InodeId inode) override;
  Result<meta::Inode> CreateOpen(const meta::CreateRequest& request) override;
  bool shared() const override { return true; }
  Duration AttrTtl(const meta::Inode& inode) override;
  bool DentryLeaseHolds(InodeId parent, std::string_view name, InodeId dir) override;
  void WatchAttributes(AttributeWatcher watcher) override;
  void WatchLocks(std::function<void(InodeId)> lost) override;
  Status SetLock(InodeId inode, const meta::FileLock& lock) override;
  Result<std::optional<meta::FileLock>> LockConflict(InodeId inode, const meta::FileLock& wanted) override;
  bool HoldsLock(InodeId inode, const std::function<bool(const meta::FileLock&)>& which) override;
  Status CheckLocks(InodeId inode) override;
  bool ReleaseLocks(InodeId inode, const std::function<bool(const meta::FileLock&)>& which) override;
  void ReleaseOrphan(InodeId) override {}
  // Waits for what was answered early.
  Status Sync() override;
  uint64_t Lost() override;
  Result<MetaUsage> Usage() override;  // of all partitions

  // Usage and quotas of directories are kept by the copyset, where there is one partition (kNotSupported
  // elsewhere), of what is stored: nothing is announced.
  Status TrackUsage() override;
  bool tracks_usage() const override { return false; }
  Result<DirUsage> UsageBelow(InodeId dir) override;
  Status AnnounceLength(InodeId, uint64_t, bool) override { return {}; }
  std::vector<Limit> LimitsAbove(InodeId inode) override;
  // kNotPermitted: of the directory that is mounted. Those of the root are set at the MDS.
  Status SetQuota(InodeId dir, const meta::Quota& quota) override;
  Result<std::vector<Limit>> ListQuotas() override;
  Result<std::vector<InodeId>> CheckUsage(bool repair) override;
  std::string StatsText() override;

 private:
  // A copyset, as this mount knows it.
  struct Member {
    std::shared_ptr<CopysetClient> client;
    std::unique_ptr<RemoteMeta> meta;
  };
  using MemberPtr = std::shared_ptr<Member>;

  class Paused;
  static constexpr int kDeepest = 10'000;  // directories above one that are looked at

  explicit ClusterMeta(ClusterMetaOptions options);
  std::map<uint64_t, MemberPtr> Members();
  Result<MemberPtr> Of(PartitionId partition);
  Result<MemberPtr> Of(InodeId inode) { return Of(PartitionOf(inode)); }
  MemberPtr FindMember(uint64_t copyset);  // null: not opened yet
  Result<MemberPtr> OpenMember(uint64_t copyset);
  Result<uint64_t> CopysetOf(PartitionId partition);
  bool Refresh();
  std::vector<Routes::Partition> Partitions();
  PartitionId PartitionForDirectory(InodeId parent);
  template <typename T>
  Result<T> Transact(PartitionId coordinator, const std::function<Result<T>(meta::Txn&)>& evaluate);
  bool IsTrash(InodeId hour, InodeId top);
  Result<InodeId> TrashFor(InodeId dir, InodeId trash);
  Result<meta::Inode> MakeElsewhere(const meta::CreateRequest& request, PartitionId partition);
  Status FillInodes(std::vector<Listed>* page);
  Result<std::vector<Limit>> QuotasAbove(InodeId inode);
  // kNoSpace: so much more would be over the limits.
  Status CheckLimits(uint64_t inodes, uint64_t bytes);
  Status LearnUsage(Duration old);  // if it is older than that

  void LostLock(InodeId inode);

  const ClusterMetaOptions options_;
  meta::FsContext context_;
  InodeId root_ = kRootInode;
  std::atomic<bool> stopped_{false};
  std::atomic<uint64_t> limit_bytes_{0}, limit_inodes_{0}, next_spread_{0};
  const SteadyTime opened_ = Clock::System().Steady();
  SteadyTime upkept_{}, learned_ = opened_;  // of Upkeep's thread

  PartitionId sparse_partition_;  // where TakeSparse goes on
  std::string sparse_from_;
  SteadyTime sparse_pause_{};
  Mutex lost_mu_;  // held while it is called
  std::function<void(InodeId)> lost_lock_ CURVEFS_GUARDED_BY(lost_mu_);
  Mutex used_mu_;  // a leaf
  MetaUsage used_ CURVEFS_GUARDED_BY(used_mu_);
  SteadyTime used_at_ CURVEFS_GUARDED_BY(used_mu_){};
  bool asking_ CURVEFS_GUARDED_BY(used_mu_) = false;  // for usage; others go by what was known before
  Mutex finding_;                                     // held while the MDS is asked; before mu_
  // Held over one attempt to open a session with the copyset; before mu_.
  std::array<Mutex, 64> opening_;
  Mutex mu_;  // before those of LeaseCache
  AttributeWatcher watcher_ CURVEFS_GUARDED_BY(mu_);
  std::map<InodeId, SteadyTime> trash_hours_
      CURVEFS_GUARDED_BY(mu_);  // are in the trash, until then for sure
  Routes routes_ CURVEFS_GUARDED_BY(mu_);
  SteadyTime found_ CURVEFS_GUARDED_BY(mu_){};
  bool deleted_ CURVEFS_GUARDED_BY(mu_) = false;  // the whole file system, by what was said then
  std::map<uint64_t, MemberPtr> members_ CURVEFS_GUARDED_BY(mu_);
  ClusterCalls calls_;
};

}  // namespace curvefs::client
