// Directory usage and quotas of the standalone copyset: runs a UsageTracker on the strand.
#include <vector>

#include "meta/copyset/standalone_store.h"

namespace curvefs::metaserver {

Status StandaloneStore::StartCounting(bool recount) {
  return strand_.Run([&]() CURVEFS_REQUIRES(strand_) {
    fs_.track_usage = true;
    tracks_usage_.store(true, std::memory_order_release);
    return recount ? usage_.StartRecount(*store_, super_) : usage_.Start(*store_, super_);
  });
}

// Releases the strand after each slice, so that other operations can run.
Status StandaloneStore::FinishCounting() {
  for (bool counting = true; counting; strand_.YieldToWaiters()) {
    RETURN_IF_ERROR(strand_.Run([&]() CURVEFS_REQUIRES(strand_) {
      Status s = usage_.CountSlice(*store_, fs_.fs, UsageTracker::kCountSlice);
      counting = usage_.counting();
      if (!s.ok() && !usage_.has_recount()) usage_.Stop();
      if (!s.ok()) usage_.CancelRecount();
      return s;
    }));
  }
  return {};
}

Status StandaloneStore::TrackUsage() {
  const auto counted = [&] {
    return strand_.Read([&]() CURVEFS_REQUIRES_SHARED(strand_) { return usage_.usage() != nullptr; });
  };
  if (counted()) return {};
  MutexLock lock(usage_mu_);
  if (counted()) return {};
  RETURN_IF_ERROR(StartCounting(/*recount=*/false));
  return FinishCounting();
}

Result<std::vector<InodeId>> StandaloneStore::CheckUsage(bool repair) {
  RETURN_IF_ERROR(TrackUsage());
  MutexLock lock(usage_mu_);
  RETURN_IF_ERROR(StartCounting(/*recount=*/true));
  RETURN_IF_ERROR(FinishCounting());
  return strand_.Run([&]() CURVEFS_REQUIRES(strand_) { return usage_.FinishRecount(repair); });
}

Result<Usage> StandaloneStore::UsageBelow(InodeId dir) const {
  return strand_.Read([&]() CURVEFS_REQUIRES_SHARED(strand_) -> Result<Usage> {
    const UsageTree* tree = usage_.usage();
    if (tree == nullptr) return Fail(Code::kUnavailable);
    return tree->Below(dir);
  });
}

std::vector<QuotaUsage> StandaloneStore::QuotasAbove(InodeId inode) const {
  return strand_.Read([&]() CURVEFS_REQUIRES_SHARED(strand_) -> std::vector<QuotaUsage> {
    const UsageTree* tree = usage_.usage();
    if (tree == nullptr || !tree->has_quotas()) return {};
    auto found = meta::Reader(*store_, fs_).GetInode(inode);
    if (!found) return {};
    return tree->QuotasAbove(found->is_dir() ? inode : found->parent);
  });
}

std::vector<QuotaUsage> StandaloneStore::ListQuotas() const {
  return strand_.Read([&]() CURVEFS_REQUIRES_SHARED(strand_) {
    const UsageTree* tree = usage_.usage();
    return tree != nullptr ? tree->AllQuotas() : std::vector<QuotaUsage>();
  });
}

std::vector<QuotaUsage> StandaloneStore::ListOwners() const {
  return strand_.Read([&]() CURVEFS_REQUIRES_SHARED(strand_) {
    const UsageTree* tree = usage_.usage();
    return tree != nullptr ? tree->AllOwners() : std::vector<QuotaUsage>();
  });
}

int64_t StandaloneStore::HeadroomBytes(InodeId file) {
  return strand_.Run([&]() CURVEFS_REQUIRES(strand_) {
    const auto inode = meta::Reader(*store_, fs_).GetInode(file);
    const UsageTree* usage = usage_.usage();
    return usage != nullptr && inode ? usage->HeadroomBytes(usage->ChargeOf(*inode)) : kUnlimitedHeadroom;
  });
}

Status StandaloneStore::AnnounceLength(InodeId file, uint64_t end, bool exactly) {
  return strand_.Run([&]() CURVEFS_REQUIRES(strand_) -> Status {
    if (!usage_.started()) return {};
    ASSIGN_OR_RETURN(const meta::Inode inode, meta::Reader(*store_, fs_).GetInode(file));
    if (inode.nlink == 0) usage_.ChargeOrphan(meta::Reader(*store_, fs_), file);
    return usage_.AnnounceLength(inode, end, exactly);
  });
}

Status StandaloneStore::SetQuota(InodeId dir, const meta::Quota& quota) {
  RETURN_IF_ERROR(TrackUsage());
  meta::SuperBlock super;  // Changes only if `dir` is the root.
  RETURN_IF_ERROR(Mutate([&](meta::Txn& txn) -> Status {
    super = super_;
    return WriteQuota(txn, dir, quota, &super);
  }));
  strand_.Run([&]() CURVEFS_REQUIRES(strand_) {
    // Another thread may have removed the directory, and its quota with it.
    if (!SubjectExists(meta::Reader(*store_, fs_), dir)) return;
    if (dir == kRootInode) super_ = super;
    usage_.SetQuota(dir, quota);
  });
  return {};
}

}  // namespace curvefs::metaserver
