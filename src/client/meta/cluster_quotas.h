// ClusterQuotas reads the usage and manages the quotas of a cluster file system. Its calls wait while a new
// leader recounts the usage of directories. Thread-safe.
#pragma once

#include <atomic>
#include <map>
#include <set>

#include "client/meta/partition_router.h"

namespace curvefs::client {

class ClusterQuotas final : public QuotaClient {
 public:
  // Both arguments must outlive this object.
  ClusterQuotas(PartitionRouter& router, NamespaceClient& names) : router_(router), names_(names) {}

  // Sets the limits of the whole file system, which the metaservers enforce.
  void SetLimits(const meta::Quota& limits) {
    limit_bytes_ = limits.bytes;
    limit_inodes_ = limits.inodes;
  }
  // The counters of a fork's partitions include the trash of its base, so they do not show how full it is.
  void SetInFork() { in_fork_ = true; }
  meta::Quota limits() const { return {limit_bytes_, limit_inodes_}; }

  Result<MetaUsage> Usage() override;
  // The copysets track the usage of committed data only, so lengths are not announced.
  Status TrackUsage() override { return {}; }
  bool tracks_usage() const override { return false; }
  Result<DirUsage> UsageBelow(InodeId dir) override;
  Status AnnounceLength(InodeId, uint64_t, bool) override { return {}; }
  Result<int64_t> HeadroomBytes(InodeId file) override;
  bool HasQuotas(InodeId inode) override;
  std::vector<Limit> LimitsAbove(InodeId inode) override;
  // Returns kNotPermitted for the mounted directory, and kNotSupported for the root, whose limits the MDS
  // stores.
  Status SetQuota(InodeId dir, const meta::Quota& quota) override;
  Result<std::vector<Limit>> ListQuotas() override;
  Result<std::vector<Limit>> ListOwners() override;
  Result<std::vector<InodeId>> CheckUsage(bool repair) override;

 private:
  Result<std::vector<Limit>> QuotasAbove(InodeId inode);
  Result<MetaUsage> UsageOf(PartitionId partition);
  // Returns a session with each copyset.
  Result<std::set<CopysetSessionPtr>> AllSessions();

  PartitionRouter& router_;
  NamespaceClient& names_;
  std::atomic<uint64_t> limit_bytes_{0}, limit_inodes_{0};
  std::atomic<bool> in_fork_{false};
  struct KnownUsage {
    MetaUsage usage;
    bool outdated = false;  // The last request failed.
  };
  Mutex usage_mu_;
  std::map<PartitionId, KnownUsage> known_usage_ CURVEFS_GUARDED_BY(usage_mu_);
};

}  // namespace curvefs::client
