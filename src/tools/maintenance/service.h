// The maintenance service claims the file systems of a cluster that no other service has, and maintains them
// with a bounded pool of workers. See docs/design/cluster.md.
//
// One thread lists the file systems and renews the claims. A worker "visits" one file system for a time
// slice. A visit starts by reading the backlog, and opens a client only if there is work, so an idle file
// system costs neither sessions nor log entries.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include "common/base/mutex.h"
#include "common/base/rate_limiter.h"
#include "tools/admin/backlog.h"
#include "tools/admin/cluster.h"
#include "tools/maintenance/fs_maintainer.h"

namespace curvefs::maintenance {

struct ServiceOptions {
  std::string name;  // Shown by 'curvefs fs info'. Not empty.
  uint32_t workers = 2;
  uint64_t bytes_per_second = 64 << 20;  // Shared by the workers. 0 means no limit.
  std::optional<std::string> s3_ca;
};

// Thread-safe.
class Service {
 public:
  // Starts the threads. `cluster` must outlive the service, and its MDS client is stopped with it.
  Service(admin::Cluster& cluster, ServiceOptions options);
  // Gives up the claims and waits for the workers.
  ~Service();

  // Returns the metrics in the Prometheus text format.
  std::string MetricsText() const;

 private:
  // What the service knows about one file system.
  struct Entry {
    // Service::mu_ guards this group.
    proto::FsInfo info;
    enum class Claim { kNone, kTentative, kHeld } claim = Claim::kNone;
    std::string obstacle;  // Why this service has declined the file system.
    std::string token;     // Empty until the data store has been checked.
    std::optional<proto::S3Keys> s3_keys, replica_keys;
    uint64_t settings_digest = 0;
    std::vector<proto::FsInfo> deleted_forks;  // Those of its family whose objects remain.
    fs::Maintainer::Backlog unprotected;       // For the metrics.
    bool listed = true;                        // The file system still exists.
    bool visiting = false;
    SteadyTime due{}, progress_at{};
    uint64_t queued_chunks = 0, freed_objects = 0;
    std::shared_ptr<FsMaintainer> maintainer;  // Null while there is no work.

    // Only the visiting worker uses this group.
    std::optional<client::Routes> routes;
    SteadyTime routes_at{}, worked_at{}, pass_began{}, next_pass{};
    std::optional<std::pair<uint64_t, int64_t>>
        passed;  // The fingerprint and the trash period of the last pass.
    std::optional<std::tuple<uint64_t, uint64_t, uint64_t>> polled;  // What had changed by the last poll.
    SteadyTime polled_at{}, next_poll{}, next_fork_deletion{};
    uint32_t failures = 0;  // Consecutive failed visits.
    uint32_t declines = 0;  // Since work last succeeded.
  };
  using EntryPtr = std::shared_ptr<Entry>;

  void RunCoordinator();
  Status UpdateEntries();
  Status SendClaim(Entry& entry);
  void RunWorker();
  EntryPtr AwaitDueEntry();
  Duration Visit(Entry& entry, admin::BacklogReader& backlog);
  Status Acquire(Entry& entry, const proto::FsInfo& fs);
  Result<bool> Maintain(Entry& entry, const proto::FsInfo& fs, admin::BacklogReader& reader);
  Status FollowSchedules(Entry& entry, const proto::FsInfo& fs, const admin::Backlog& backlog);
  void FinishForkDeletions(Entry& entry, const proto::FsInfo& fs);
  Result<std::shared_ptr<FsMaintainer>> OpenMaintainer(Entry& entry, const proto::FsInfo& fs);
  void CloseMaintainer(Entry& entry);
  void CloseMaintainerUnlessBusy(Entry& entry);
  bool HasTooManyClients() const;
  Duration Decline(Entry& entry, const Status& why);
  fs::ObjectsOptions StoreOptions(Entry& entry);
  bool SleepUntil(SteadyTime time);  // Returns false if the service is stopping.

  admin::Cluster& cluster_;
  const ServiceOptions options_;
  const uint64_t claimant_;
  RateLimiter limiter_;
  Counters counters_;
  const std::shared_ptr<std::atomic<int>> spare_long_jobs_;

  Mutex claim_mu_ CURVEFS_ACQUIRED_BEFORE(mu_);  // Held during a claim, so that claims arrive in order.
  mutable Mutex mu_;
  CondVar changed_;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::map<uint32_t, EntryPtr> entries_ CURVEFS_GUARDED_BY(mu_);  // By file system id.
  std::vector<std::thread> threads_;
};

}  // namespace curvefs::maintenance
