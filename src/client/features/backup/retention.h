// Decides which backups are retained. It does no I/O.
#pragma once

#include <cstdint>
#include <map>
#include <set>

#include "common/base/clock.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::fs {

inline constexpr Duration kDefaultBackupRetention = std::chrono::hours(24);
inline constexpr Duration kDefaultReplicaRetention = std::chrono::days(7);

struct Retention {
  uint32_t count = 0;  // If not 0, this many of the newest backups are retained, and `age` does not apply.
  // A backup is retained for this long after the next one has superseded it. After an hour, that applies only
  // to the last backup of each hour, and after a day to the last of each day, in UTC.
  Duration age = kDefaultBackupRetention;

  // Returns whether the last backup of an hour outlives the next hour, so that a delta can be based on it.
  bool has_hourly_backups() const { return count == 0 && age >= std::chrono::hours(2); }
};

// Returns the retention of the backups in the data store. `incremental` is as in BackupSettings.
Retention RetentionOf(const proto::SnapshotSchedule& schedule, bool incremental);

// Extends the retention of incremental backups to `age`, unless that is 0. A replica that becomes the data
// store thereby retains its backups for as long as before.
void RetainAtLeast(std::chrono::seconds age, proto::SnapshotSchedule* schedule);

// Returns the ids of the backups to retain, which include the newest. `created` has the time of each backup.
std::set<uint64_t> SelectRetained(const std::map<uint64_t, Timestamp>& created, const Retention& retention,
                                  Timestamp now);

}  // namespace curvefs::fs
