// What a mount knows of the space that its file system takes, and of the limits.
#include <algorithm>
#include <utility>

#include "client/cluster_meta.h"

namespace curvefs::client {
namespace {

constexpr Duration kUsedAgain = std::chrono::seconds(1);            // what is used, where there are limits
constexpr Duration kBeforeRefusal = std::chrono::milliseconds(20);  // something may have been deleted

}  // namespace

Result<Layout> ClusterMeta::LearnLayout() {
  ASSIGN_OR_RETURN(const MemberPtr member, Of(kRootInode));
  ASSIGN_OR_RETURN(const auto said, member->client->Read<proto::GetUsageResponse>(proto::MetaCall::kGetUsage,
                                                                                  proto::GetUsageRequest()));
  const auto layout = Layout::Make(said.block_size(), said.chunk_size());
  if (!layout)
    return Fail(Code::kNotSupported,
                "the file system needs a newer curvefs; it has " + layout.error().message());
  context_.chunk_size = layout->chunk_size;
  return layout;
}

Result<MetaUsage> ClusterMeta::Usage() {
  MetaUsage sum;
  for (const Routes::Partition& p : Partitions()) {
    ASSIGN_OR_RETURN(const MemberPtr member, Of(p.id));
    ASSIGN_OR_RETURN(const MetaUsage usage, member->meta->UsageOf(p.id));
    sum.inodes += usage.inodes;
    sum.bytes += usage.bytes;
  }
  return sum;
}

Status ClusterMeta::LearnUsage(Duration old) {
  {
    MutexLock lock(used_mu_);
    const bool due = used_at_ == SteadyTime() || Clock::System().Steady() - used_at_ > old;
    if (!due || std::exchange(asking_, true)) return {};
  }
  const auto usage = Usage();
  MutexLock lock(used_mu_);
  asking_ = false;
  if (!usage) return usage.error();
  used_ = *usage;
  used_at_ = Clock::System().Steady();
  return {};
}

Status ClusterMeta::CheckLimits(uint64_t inodes, uint64_t bytes) {
  const meta::Quota limits{limit_bytes_, limit_inodes_};
  if (!limits.any() || Partitions().size() < 2) return {};
  auto over = [](uint64_t used, uint64_t more, uint64_t limit) {
    return limit > 0 && more > 0 && (used >= limit || more > limit - used);
  };
  bool of_bytes = false;
  for (const Duration old : {kUsedAgain, kBeforeRefusal}) {
    RETURN_IF_ERROR(LearnUsage(old));
    MutexLock lock(used_mu_);
    of_bytes = over(used_.bytes, bytes, limits.bytes);
    if (of_bytes || over(used_.inodes, inodes, limits.inodes)) continue;
    // What this mount has added since.
    used_.bytes += bytes;
    used_.inodes += inodes;
    return {};
  }
  return {Code::kNoSpace, "the file system's limit of " +
                              std::to_string(of_bytes ? limits.bytes : limits.inodes) +
                              (of_bytes ? " bytes" : " inodes") + " is reached"};
}

void ClusterMeta::SetLimits(const meta::Quota& limits) {
  limit_bytes_ = limits.bytes;
  limit_inodes_ = limits.inodes;
}

Status ClusterMeta::TrackUsage() {
  const size_t partitions = Partitions().size();
  if (partitions < 2) return {};
  return {Code::kNotSupported,
          "usage and quotas of directories are there for file systems with one partition, and this one has " +
              std::to_string(partitions) + " ('curvefs fs create --partitions')"};
}

Result<DirUsage> ClusterMeta::UsageBelow(InodeId dir) {
  RETURN_IF_ERROR(TrackUsage());
  ASSIGN_OR_RETURN(const MemberPtr member, Of(dir));
  ASSIGN_OR_RETURN(const RemoteMeta::Figures figures, member->meta->FiguresOf(dir));
  return figures.below;
}

// Whether there are any their inodes say, which mostly need not be asked for.
Result<std::vector<Limit>> ClusterMeta::QuotasAbove(InodeId inode) {
  if (Partitions().size() > 1) return std::vector<Limit>();
  InodeId at = inode;
  for (int i = 0; at && at != kRootInode && i < kDeepest; ++i) {
    ASSIGN_OR_RETURN(const meta::Inode found, GetInode(at));
    if ((found.flags & meta::kHasQuota) != 0) {
      ASSIGN_OR_RETURN(const MemberPtr member, Of(inode));
      ASSIGN_OR_RETURN(RemoteMeta::Figures figures, member->meta->FiguresOf(inode));
      return std::move(figures.limits);
    }
    at = found.parent;
  }
  return std::vector<Limit>();
}

Status ClusterMeta::SetQuota(InodeId dir, const meta::Quota& quota) {
  (void)Refresh();  // it may have got more partitions, and then nobody could take this away again
  RETURN_IF_ERROR(TrackUsage());
  if (dir == kRootInode)
    return {Code::kNotSupported,
            "the limits of a cluster's whole file system are set by 'curvefs fs update NAME --capacity SIZE "
            "--inodes N'"};
  if (dir == root_)
    return {Code::kNotPermitted, "the limits of the directory that is mounted are set where more is mounted"};
  ASSIGN_OR_RETURN(const MemberPtr member, Of(dir));
  return member->meta->SetQuota(dir, quota);
}

Result<std::vector<Limit>> ClusterMeta::ListQuotas() {
  RETURN_IF_ERROR(TrackUsage());
  ASSIGN_OR_RETURN(const MemberPtr member, Of(kRootInode));
  return member->meta->ListQuotas();
}

Result<std::vector<InodeId>> ClusterMeta::CheckUsage(bool repair) {
  RETURN_IF_ERROR(TrackUsage());
  ASSIGN_OR_RETURN(const MemberPtr member, Of(kRootInode));
  return member->meta->CheckUsage(repair);
}

std::vector<Limit> ClusterMeta::LimitsAbove(InodeId inode) {
  if (auto quotas = QuotasAbove(inode); quotas && !quotas->empty()) return *std::move(quotas);
  const meta::Quota limits{limit_bytes_, limit_inodes_};
  if (!limits.any()) return {};
  auto usage = Usage();
  if (!usage) return {};
  // The root itself counts for nothing.
  return {{kRootInode,
           limits,
           {.files = usage->inodes - std::min<uint64_t>(usage->inodes, 1), .bytes = usage->bytes}}};
}

}  // namespace curvefs::client
