#include "client/features/backup/retention.h"

#include <gtest/gtest.h>

namespace curvefs::fs {
namespace {

using namespace std::chrono_literals;

Timestamp AtMinute(uint64_t minute) {
  return {Duration(std::chrono::days(20'000) + 1min * minute).count()};
}

// Takes a backup in each of the first `minutes`, expires after each, and returns the minutes that remain.
std::set<uint64_t> Thin(uint64_t minutes, const Retention& retention) {
  std::map<uint64_t, Timestamp> created;
  std::set<uint64_t> retained;
  for (uint64_t minute = 0; minute < minutes; ++minute) {
    created[minute] = AtMinute(minute);
    retained = SelectRetained(created, retention, AtMinute(minute));
    std::erase_if(created, [&](const auto& backup) { return !retained.contains(backup.first); });
  }
  return retained;
}

TEST(Retention, ThinsToHoursAndThenToDays) {
  constexpr uint64_t kHour = 60, kDay = 24 * kHour, kEnd = 10 * kDay;
  std::set<uint64_t> expected;
  for (uint64_t age = 1; age <= kHour + 1; ++age) expected.insert(kEnd - age);
  for (uint64_t hours = 1; hours <= 24; ++hours) expected.insert(kEnd - hours * kHour - 1);
  EXPECT_EQ(Thin(kEnd, {}), expected);
  for (uint64_t days = 2; days <= 8; ++days) expected.insert(kEnd - days * kDay - 1);
  EXPECT_EQ(Thin(kEnd, {.age = kDefaultReplicaRetention}), expected);
  EXPECT_EQ(Thin(100, {.count = 2}), (std::set<uint64_t>{98, 99}));
}

TEST(Retention, RetainsTheStateBeforeAChangeAfterALongIdleTime) {
  const std::map<uint64_t, Timestamp> created{{1, AtMinute(0)}, {2, AtMinute(100'000)}};
  EXPECT_EQ(SelectRetained(created, {}, AtMinute(100'600)).size(), 2u);
  EXPECT_EQ(SelectRetained(created, {}, AtMinute(200'000)), std::set<uint64_t>{2});
}

TEST(Retention, TreatsTheCountOfVersion010AsHours) {
  proto::SnapshotSchedule schedule;
  EXPECT_EQ(RetentionOf(schedule, /*incremental=*/false).count, 24u);
  schedule.set_backups(48);
  EXPECT_EQ(RetentionOf(schedule, /*incremental=*/false).count, 48u);
  EXPECT_EQ(RetentionOf(schedule, /*incremental=*/true).age, 48h);
}

}  // namespace
}  // namespace curvefs::fs
