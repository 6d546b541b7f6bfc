// SnapshotMeta adds the read-only directories DIR/.snapshots and /.trash to a MetaClient, or presents one
// snapshot as the whole file system.
//
// An inode of a snapshot needs an id that differs from that of the live inode. The kernel allows only one
// parent for a directory, so the id also depends on the `.snapshots` through which the inode was reached.
// Each Part therefore gets a partition id of its own, which is valid only in this object. Thread-safe.
#pragma once

#include <tuple>

#include "client/features/snapshots/snapshot_reader.h"
#include "client/features/trash/trash_view.h"
#include "client/meta/meta_client.h"

namespace curvefs::client {

class SnapshotMeta final : public MetaClient {
 public:
  // Both arguments must outlive this object.
  SnapshotMeta(MetaClient& live, SnapshotClient& client)
      : MetaClient(live.cluster()),
        live_(live),
        client_(client),
        reader_(std::make_shared<SnapshotReader>(client)),
        root_(live.root()) {}

  // A snapshot, a real partition, and Origin::top. The parts are numbered in the order of their first use.
  using Part = std::tuple<SnapshotId, PartitionId, InodeId>;
  // Continues the numbering of an earlier object, so that its inode ids remain valid. `on_new_part` may be
  // null; otherwise it is called under a mutex before a new id is returned. Call this before anything else.
  void RestoreParts(std::span<const Part> parts, std::function<void(Part)> on_new_part);

  // Makes the snapshot the root. Call it before other threads use this object. Returns kNotFound if the
  // snapshot does not exist or lacks the mounted directory. If RestoreParts has continued an earlier object,
  // the root is the snapshot of that object, even if it has been deleted.
  Status MountSnapshot(std::string_view name);

  // Files in /.snapshots appear without their privileges (see DropPrivileges), unlike those of a mounted
  // snapshot. Returns an object that shows them unchanged, and accepts the ids that this one has returned for
  // them.
  std::unique_ptr<SnapshotMeta> CopyWithPrivileges();

  struct Origin {
    SnapshotId snapshot;  // 0 for a live inode.
    InodeId inode;
    InodeId top;  // The directory whose view leads to the inode. 0 for the root of the mount.
  };
  // Returns kStale for an id that this object has not returned.
  Result<Origin> OriginOf(InodeId id);
  // The reverse of OriginOf, for an inode of a snapshot.
  InodeId Present(SnapshotId snapshot, InodeId inode, InodeId top = {});
  // Returns the directory with the real id `dir` as it was in the snapshot, without presenting its ids.
  // Returns kNotFound if it did not exist, or was outside the mounted directory or `below`.
  Result<meta::Inode> FindDirectory(SnapshotId snapshot, InodeId dir, InodeId below = {});
  // Returns whether neither an option nor a token restricts the mount to a directory.
  bool shows_whole_fs() const { return live_.root() == live_.fs_root() && !client_.confined(); }
  // Has the proofs for the inodes that this object and its copies have reached.
  SnapshotReader& reader() { return *reader_; }

  struct Named {
    proto::Snapshot snapshot;
    InodeId owner{};              // The directory whose snapshot it is. 0: the whole file system.
    bool is_above_mount = false;  // That directory is an ancestor of the mounted one.
  };
  // Returns the snapshots of a live directory, of its ancestors and of the whole file system. If several have
  // one name, the innermost hides the others. Those of directories may lack their current figures.
  Result<std::vector<Named>> ListSnapshots(InodeId dir) { return ListSnapshots(dir, /*with_whole=*/true); }
  // Returns the entry of that list with this name, or kNotFound.
  Result<Named> FindSnapshot(InodeId dir, std::string_view name);

  Result<meta::Inode> FindView(InodeId dir) override;
  bool IsView(InodeId id) override;
  Result<InodeId> FormerParentOf(InodeId entry) override;

  FsId fs() const override { return live_.fs(); }
  FsId object_fs() const override { return live_.object_fs(); }
  InodeId root() const override { return root_; }
  InodeId fs_root() const override { return live_.fs_root(); }
  std::vector<PartitionId> KnownPartitions(bool refresh) override { return live_.KnownPartitions(refresh); }
  Result<meta::AnyReply> ExecuteAny(const meta::AnyOp& op) override;
  Result<meta::Inode> CreateIn(PartitionId partition, const meta::CreateOp& op) override {
    return IsSnapshotInode(op.parent) ? Fail(Code::kReadOnly) : live_.CreateIn(partition, op);
  }
  Result<meta::Inode> CreateOpen(const meta::CreateOp& op) override {
    return IsSnapshotInode(op.parent) ? Fail(Code::kReadOnly) : live_.CreateOpen(op);
  }
  void ReleaseOrphan(InodeId inode) override { live_.ReleaseOrphan(inode); }

  Result<std::vector<meta::ChunkRecord>> GetChunkRecords(InodeId inode, uint64_t offset,
                                                         uint64_t len) override;
  Result<std::vector<Result<meta::AppendReply>>> AppendChunks(
      const std::vector<meta::AppendRequest>& requests) override {
    return live_.AppendChunks(requests);
  }
  Result<std::vector<Status>> ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) override {
    return live_.ReplaceChunks(requests);
  }
  std::vector<meta::SharedObject> NextUnderusedPacks(uint32_t max) override {
    return live_.NextUnderusedPacks(max);
  }
  Result<ObjectId> AllocateObjectIds(PartitionId partition, uint32_t n) override {
    return partition >= kFirstSnapshotPartition ? Fail(Code::kReadOnly)
                                                : live_.AllocateObjectIds(partition, n);
  }

  QuotaClient& quotas() override { return live_.quotas(); }
  Result<DirUsage> UsageBelow(InodeId dir) override {
    return IsSnapshotInode(dir)
               ? Fail(Code::kNotSupported, "the usage of directories in snapshots is not tracked")
               : live_.UsageBelow(dir);
  }
  std::vector<Limit> LimitsAbove(InodeId inode) override {
    return live_.LimitsAbove(IsSnapshotInode(inode) ? live_.root() : inode);
  }

  Status Sync() override { return live_.Sync(); }
  std::string StatsText() override { return live_.StatsText(); }

 private:
  // Executes an operation that has an operand in a snapshot.
  template <typename Op>
  Result<typename Op::Reply> Run(const Op& op);
  Result<meta::CloneReply> Run(const meta::CloneRangeOp& op);
  // Executes a read of the `.snapshots` of `top`, which is as in Origin.
  template <typename Op>
  Result<typename Op::Reply> ReadSnapshotsDirectory(const Op& op, InodeId top);
  InodeId ViewAt(InodeId parent, std::string_view name) const;  // Returns 0 unless the name is reserved.
  // Returns the entry of a `.snapshots` for one snapshot.
  Result<meta::Inode> RootOf(const Named& named, InodeId top);
  // With `only`, the result has at most the snapshot with that name.
  Result<std::vector<Named>> ListSnapshots(InodeId dir, bool with_whole,
                                           std::optional<std::string_view> only = {});
  Result<std::shared_ptr<const proto::SnapshotCatalog>> CatalogOf(const meta::Inode& dir);

  meta::Inode Present(SnapshotId snapshot, meta::Inode inode, InodeId top);

  MetaClient& live_;
  SnapshotClient& client_;
  TrashView trash_{live_};
  std::shared_ptr<SnapshotReader> reader_;
  InodeId root_;
  SnapshotId mounted_;  // Set by MountSnapshot. Its inodes have mirror ids (common/base/inode_number.h).
  bool drops_privileges_ = true;
  const Timestamp started_ = Clock::System().Wall();
  Mutex mu_;  // No other lock is acquired while this one is held.
  std::function<void(Part)> on_new_part_;
  std::vector<Part> parts_ CURVEFS_GUARDED_BY(mu_);  // Indexed from kFirstSnapshotPartition.
  absl::flat_hash_map<Part, PartitionId> partition_of_ CURVEFS_GUARDED_BY(mu_);
  std::string newest_name_ CURVEFS_GUARDED_BY(mu_);  // Of the newest snapshot that FindView has seen.
  absl::flat_hash_map<InodeId, std::shared_ptr<const proto::SnapshotCatalog>> catalogs_
      CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
