// The measurements of a mount, and the forms in which it publishes them.
#pragma once

#include <map>
#include <string>
#include <string_view>

#include "client/vfs/operation_monitor.h"
#include "client/vfs/vfs.h"
#include "meta/proto/monitor.pb.h"
#include "store/metered_store.h"

namespace curvefs::fs {

struct MountMeters {
  // Returns the lines that these meters and the process add to .curvefs.stats.
  std::string StatsText() const;
  // Returns the Prometheus metrics. `stats` is the content of .curvefs.stats.
  std::string MetricsText(std::string_view stats) const;

  vfs::OperationMonitor operations{/*slow=*/std::chrono::seconds(1)};
  store::StoreMeter store;
};

// Makes a mount's periodic reports to the MDS. Not thread-safe.
class MountReporter {
 public:
  // `meters` must outlive the reporter. `fixed` has the fields that never change.
  MountReporter(MountMeters& meters, proto::MountReport fixed) : meters_(meters), fixed_(std::move(fixed)) {}
  proto::MountReport NextReport();

 private:
  MountMeters& meters_;
  const proto::MountReport fixed_;
  vfs::OperationMonitor::Totals last_;
  SteadyTime last_at_ = Clock::System().Steady();
};

// Parses the content of .curvefs.stats.
std::map<std::string, uint64_t> ParseStats(std::string_view stats);

// Sets the fields of `report` that describe `losses`, a result of Admin::ListLosses.
void AddLosses(const std::vector<vfs::LostPath>& losses, proto::MountReport* report);

}  // namespace curvefs::fs
