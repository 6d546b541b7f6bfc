#include "client/features/backup/retention.h"

#include <algorithm>
#include <optional>
#include <ranges>

namespace curvefs::fs {

Retention RetentionOf(const proto::SnapshotSchedule& schedule, bool incremental) {
  constexpr uint32_t kDefaultCompleteBackups = 24;
  constexpr uint64_t kMaxSeconds = 3650 * 86'400;
  if (schedule.backups() == 0 && schedule.backup_retention_s() != 0)
    return {.age = std::chrono::seconds(std::min(schedule.backup_retention_s(), kMaxSeconds))};
  if (schedule.backups() == 0) return {.count = incremental ? 0 : kDefaultCompleteBackups};
  // Version 0.1.0 has set this number, and meant hourly backups. Later versions also set the age.
  if (incremental && !schedule.has_backup_interval_s() && schedule.backup_retention_s() == 0)
    return {.age = std::chrono::hours(std::min<uint64_t>(schedule.backups(), kMaxSeconds / 3'600))};
  return {.count = schedule.backups()};
}

void RetainAtLeast(std::chrono::seconds age, proto::SnapshotSchedule* schedule) {
  const Retention current = RetentionOf(*schedule, /*incremental=*/true);
  if (age.count() == 0 || (current.count == 0 && current.age / std::chrono::seconds(1) >= age.count()))
    return;
  schedule->clear_backups();
  schedule->set_backup_retention_s(static_cast<uint64_t>(age.count()));
}

std::set<uint64_t> SelectRetained(const std::map<uint64_t, Timestamp>& created, const Retention& retention,
                                  Timestamp now) {
  using std::chrono::days, std::chrono::hours;
  // Each backup needs an entry in the catalog, which is limited.
  constexpr size_t kMaxInLastHour = 120, kMaxByAge = 500;
  std::set<uint64_t> retained;
  std::optional<Timestamp> next;
  for (const auto& [id, time] : created | std::views::reverse) {
    const auto superseded = std::exchange(next, time);
    if (retained.size() == (retention.count != 0 ? retention.count : kMaxByAge)) break;
    if (superseded && retention.count == 0) {
      const Duration age(now.ns - superseded->ns);
      const auto is_last_of = [&](Duration period) {
        return time.ns / period.count() != superseded->ns / period.count();
      };
      const bool recent = age < hours(1) && retained.size() < kMaxInLastHour;
      if (age > retention.age || !(recent || is_last_of(age < days(1) ? hours(1) : days(1)))) continue;
    }
    retained.insert(id);
  }
  return retained;
}

}  // namespace curvefs::fs
