// DirectoryMaintenance does the background work for the catalogs of directories: it follows their schedules,
// removes abandoned clones, and sweeps. The Maintainer runs it. The methods block, and their calls must not
// overlap.
#pragma once

#include "client/features/snapshots/snapshot_service.h"
#include "client/features/snapshots/sweep.h"

namespace curvefs::fs {

class DirectoryMaintenance {
 public:
  // The arguments must outlive this object.
  DirectoryMaintenance(SnapshotService& service, client::MetaClient& meta)
      : service_(service), client_(service.client()), meta_(meta) {}

  // Returns the time until Run has work, which may be negative or Duration::max(). Sends a request to each
  // partition.
  Result<Duration> TimeUntilDue(const proto::SnapshotCatalog& catalog);
  Status Run();

 private:
  Status TakeScheduled(proto::Snapshot::Kind kind, Timestamp now, client::DirectoryCatalogs* catalogs);
  Status Expire(const client::DirectoryCatalogs& catalogs, Timestamp now);
  Status RemoveClone(InodeId dir, const proto::Snapshot& clone);

  SnapshotService& service_;
  client::SnapshotClient& client_;
  client::MetaClient& meta_;
  const std::function<Status()> check_cancelled_ = [this] { return service_.CheckCancelled(); };
  // A hash of what a sweep depends on, as of the last TimeUntilDue, and as of the one before the last Run.
  uint64_t state_ = 0, swept_state_ = 0;
  SteadyTime rests_until_{};
  std::optional<Timestamp> due_;  // When Run has work even if nothing changes.
};

}  // namespace curvefs::fs
