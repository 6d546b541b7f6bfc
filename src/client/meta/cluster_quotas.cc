#include "client/meta/cluster_quotas.h"

#include <algorithm>
#include <utility>

#include "client/meta/request_context.h"
#include "common/base/format.h"
#include "common/base/log.h"

namespace curvefs::client {
namespace {

constexpr Duration kUsageTimeout = std::chrono::seconds(3);  // Longer than a failover.
constexpr Duration kPartitionProbeTimeout = std::chrono::seconds(10);

DirUsage UsageFrom(const proto::DirUsage& in) {
  return {.files = in.files(), .subdirs = in.subdirs(), .bytes = in.bytes()};
}

Limit LimitFrom(const proto::DirLimit& in) {
  return {InodeId(in.inode_id()), {in.bytes(), in.inodes()}, UsageFrom(in.used())};
}

// The reply includes the quotas that apply to the inode, innermost first.
Result<proto::GetDirUsageResponse> FetchDirUsage(CopysetSession& session, InodeId inode) {
  RETURN_IF_ERROR(session.meta->delegations().Flush());
  proto::GetDirUsageRequest request;
  request.set_inode_id(inode.value);
  return session.client->Read<proto::GetDirUsageResponse>(proto::MetaCall::kGetDirUsage, request);
}

Result<std::vector<Limit>> FetchQuotas(CopysetSession& session, bool owners) {
  RETURN_IF_ERROR(session.meta->delegations().Flush());
  std::vector<Limit> limits;
  for (;;) {
    proto::ListQuotasRequest request;
    request.set_owners(owners);
    if (!limits.empty()) request.set_after_inode_id(limits.back().dir.value);
    ASSIGN_OR_RETURN(const auto response,
                     session.client->Read<proto::ListQuotasResponse>(proto::MetaCall::kListQuotas, request));
    if (response.limit().empty()) return limits;
    for (const proto::DirLimit& limit : response.limit()) limits.push_back(LimitFrom(limit));
  }
}

}  // namespace

Result<MetaUsage> ClusterQuotas::UsageOf(PartitionId partition) {
  ASSIGN_OR_RETURN(const auto reader, router_.ReaderFor(partition));
  proto::GetUsageRequest request;
  request.mutable_header()->set_partition_id(partition.value);
  const auto read = [&] {
    return reader->Read<proto::GetUsageResponse>(proto::MetaCall::kGetUsage, request);
  };
  auto response = read();
  // Opening a session waits until a new token has reached the leader.
  if (!response && response.error() == Code::kNotPermitted && router_.SessionFor(partition))
    response = read();
  if (!response) return Fail(response.error());
  return MetaUsage{.inodes = response->inodes(), .bytes = response->bytes()};
}

// df(1) must work although a partition is lost, so it counts such a partition with its last known usage.
Result<MetaUsage> ClusterQuotas::Usage() {
  for (const auto& [id, session] : router_.OpenSessions()) session->meta->delegations().StartFlush();
  MetaUsage sum;
  for (const Routes::Partition& p : router_.Partitions()) {
    std::optional<MetadataTimeLimit> limit;
    if (p.id != PartitionId(0) && !MetadataTimeLimit::Remaining()) limit.emplace(kUsageTimeout);
    const Result<MetaUsage> usage = UsageOf(p.id);
    if (!usage && !limit) return usage;
    if (!usage) router_.RefreshRoutesLater();
    const MutexLock lock(usage_mu_);
    KnownUsage& known = known_usage_[p.id];
    if (usage) known = {*usage, false};
    if (!usage && !std::exchange(known.outdated, true)) {
      LogWarning("a partition is unavailable, so the reported usage may be wrong; see 'curvefs status'",
                 {{"partition", p.id}, {"copyset", p.copyset}, {"error", usage.error()}});
    }
    sum.inodes += known.usage.inodes;
    sum.bytes += known.usage.bytes;
  }
  return sum;
}

Result<DirUsage> ClusterQuotas::UsageBelow(InodeId dir) {
  RETURN_IF_ERROR(router_.FlushDelegated());
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(dir));
  ASSIGN_OR_RETURN(const auto response, FetchDirUsage(*session, dir));
  return UsageFrom(response.usage());
}

Result<int64_t> ClusterQuotas::HeadroomBytes(InodeId file) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(file));
  return session->meta->HeadroomBytes(file);
}

bool ClusterQuotas::HasQuotas(InodeId inode) {
  const auto session = router_.SessionFor(inode);
  return session && (*session)->client->has_quotas();
}

// The ancestors' flags show whether any quota applies, and the ancestors are usually in the lease cache.
Result<std::vector<Limit>> ClusterQuotas::QuotasAbove(InodeId inode) {
  std::vector<Limit> quotas;
  InodeId at = inode;
  for (int i = 0; at && i < meta::kMaxAncestorWalk; ++i) {
    const auto found = at == kRootInode ? meta::Inode() : names_.GetInode(at);
    if (!found) return Fail(found.error());
    // The reply lists all quotas of that copyset, and a subtree token may not ask about an ancestor.
    const bool has_quota = (found->flags & meta::kHasQuota) != 0 ||
                           (at == kRootInode && (!quotas.empty() || in_fork_) && limits().any());
    if (has_quota && std::ranges::find(quotas, at, &Limit::dir) == quotas.end()) {
      ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(at));
      const auto usage = FetchDirUsage(*session, PartitionOf(inode) == PartitionOf(at) ? inode : at);
      if (!usage && usage.error().code() != Code::kAccessDenied) return Fail(usage.error());
      for (int n = 0; usage && n < usage->limit_size(); ++n) {
        const Limit limit = LimitFrom(usage->limit(n));
        if (std::ranges::find(quotas, limit.dir, &Limit::dir) == quotas.end()) quotas.push_back(limit);
      }
    }
    at = found->parent;
  }
  std::ranges::stable_partition(quotas, [](const Limit& limit) { return limit.dir != kRootInode; });
  return quotas;
}

Status ClusterQuotas::SetQuota(InodeId dir, const meta::Quota& quota) {
  if (dir == kRootInode) {
    return {Code::kNotSupported,
            "cannot set a quota on the root of a cluster file system; use 'curvefs fs update NAME --capacity "
            "SIZE --inodes N'"};
  }
  if (dir == names_.root()) {
    return {
        Code::kNotPermitted,
        "cannot change the quota of the mounted directory; change it through a mount of a parent directory"};
  }
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(dir));
  RETURN_IF_ERROR(session->meta->delegations().Flush());
  const LeaseCache::MutationGuard bypass_cache(session->client->leases(), {dir});
  proto::SetQuotaRequest request;
  request.set_inode_id(dir.value);
  request.set_bytes(quota.bytes);
  request.set_inodes(quota.inodes);
  // SetQuota is idempotent, so it needs no sequence number.
  auto set = session->client->Read<proto::SetQuotaResponse>(proto::MetaCall::kSetQuota, request);
  return StatusOnly(set);
}

Result<std::set<CopysetSessionPtr>> ClusterQuotas::AllSessions() {
  (void)router_.RefreshRoutes();  // Without the MDS, the known copysets must do.
  std::set<CopysetSessionPtr> sessions;
  for (const Routes::Partition& p : router_.Partitions()) {
    // The callers are commands that cannot be interrupted, so they must not wait for a lost partition.
    if (const MetadataTimeLimit limit(kPartitionProbeTimeout); !UsageOf(p.id)) {
      return Fail(
          Code::kUnavailable,
          fmt::format("partition {} in copyset {} is unavailable; see 'curvefs status'", p.id, p.copyset));
    }
    ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(p.id));
    sessions.insert(session);
  }
  return sessions;
}

Result<std::vector<Limit>> ClusterQuotas::ListQuotas() {
  ASSIGN_OR_RETURN(const auto sessions, AllSessions());
  std::vector<Limit> all;
  for (const CopysetSessionPtr& session : sessions) {
    ASSIGN_OR_RETURN(const std::vector<Limit> quotas, FetchQuotas(*session, /*owners=*/false));
    all.insert(all.end(), quotas.begin(), quotas.end());
  }
  std::ranges::sort(all, {}, &Limit::dir);
  return all;
}

Result<std::vector<Limit>> ClusterQuotas::ListOwners() {
  RETURN_IF_ERROR(router_.FlushDelegated());
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(kRootInode));
  return FetchQuotas(*session, /*owners=*/true);
}

Result<std::vector<InodeId>> ClusterQuotas::CheckUsage(bool repair) {
  ASSIGN_OR_RETURN(const auto sessions, AllSessions());
  std::set<InodeId> all;
  proto::CheckUsageRequest request;
  request.set_repair(repair);
  for (const CopysetSessionPtr& session : sessions) {
    RETURN_IF_ERROR(session->meta->delegations().Flush());
    ASSIGN_OR_RETURN(const auto response,
                     session->client->Read<proto::CheckUsageResponse>(proto::MetaCall::kCheckUsage, request));
    for (const uint64_t inode : response.wrong_inode_id()) all.emplace(inode);
  }
  return std::vector(all.begin(), all.end());
}

std::vector<Limit> ClusterQuotas::LimitsAbove(InodeId inode) {
  if (auto quotas = QuotasAbove(inode); quotas && !quotas->empty()) return *std::move(quotas);
  const meta::Quota capacity = limits();
  if (!capacity.any()) return {};
  auto usage = Usage();
  if (!usage) return {};
  // The root directory does not count toward the inode limit.
  return {{kRootInode,
           capacity,
           {.files = usage->inodes - std::min<uint64_t>(usage->inodes, 1), .bytes = usage->bytes}}};
}

}  // namespace curvefs::client
