// Tests with handwritten histories that the checker detects each kind of violation.
#include "test/integration/mds/history.h"

#include <gtest/gtest.h>

namespace curvefs::test {
namespace {

using enum Attempt::Outcome;

Effect By(int64_t revision, const std::string& name, int64_t epoch, int64_t leader_epoch,
          const std::string& leader) {
  return {.revision = revision, .name = name, .epoch = epoch, .leader_epoch = leader_epoch, .leader = leader};
}

TEST(History, AcceptsSuccessiveLeaders) {
  const std::vector<Effect> effects = {By(10, "a1", 5, 5, "a"), By(11, "a2", 5, 5, "a"),
                                       By(20, "b1", 6, 6, "b")};
  EXPECT_EQ(CountNonLeaderWrites(effects), 0U);
  EXPECT_TRUE(FindViolations(effects, {{"a", "a1", kAcknowledged},
                                       {"a", "a2", kUnknown},
                                       {"a", "a3", kUnknown},
                                       {"b", "b0", kRefused},
                                       {"b", "b1", kAcknowledged}})
                  .empty());
}

TEST(History, DetectsWritesByNonLeader) {
  // The old leader writes after the new one; a write without a leader; a write in a future epoch.
  EXPECT_EQ(CountNonLeaderWrites({By(10, "a1", 5, 5, "a"), By(20, "b1", 6, 6, "b"), By(21, "a2", 5, 6, "b")}),
            1U);
  EXPECT_EQ(CountNonLeaderWrites({By(10, "a1", 5, 5, "a"), By(11, "a2", 5, 0, "")}), 1U);
  EXPECT_EQ(CountNonLeaderWrites({By(10, "b1", 6, 5, "a")}), 1U);
  EXPECT_EQ(CountNonLeaderWrites({By(10, "b1", 6, 6, "b"), By(11, "a1", 5, 5, "a")}), 1U);
  EXPECT_EQ(FindViolations({By(10, "a1", 5, 6, "b")}, {}).size(), 1U);
}

TEST(History, DetectsFalseReplies) {
  const std::vector<Effect> effects = {By(10, "a1", 5, 5, "a")};
  EXPECT_EQ(FindViolations(effects, {{"a", "a0", kAcknowledged}}).size(), 1U) << "acknowledged but lost";
  EXPECT_EQ(FindViolations(effects, {{"a", "a1", kRefused}}).size(), 1U) << "rejected but applied";
  EXPECT_EQ(FindViolations(effects, {{"b", "a1", kAcknowledged}}).size(), 1U)
      << "acknowledged by a non-leader";
  EXPECT_EQ(FindViolations({By(10, "a1", 5, 5, "a"), By(11, "a1", 5, 5, "a")}, {}).size(), 1U)
      << "applied twice";
}

TEST(History, MeasuresOutageAndOverlap) {
  const auto at = [](int s) { return SteadyTime() + std::chrono::seconds(s); };
  // MDS 0 serves from second 0 to 6 and again from 14. MDS 1 rejects one read, then serves from 4 to 10.
  const Availability availability = MeasureAvailability({{0, at(0), at(1), true},
                                                         {1, at(0), at(1), false},
                                                         {0, at(5), at(6), true},
                                                         {1, at(4), at(5), true},
                                                         {0, at(7), at(8), false},
                                                         {1, at(9), at(10), true},
                                                         {0, at(14), at(15), true}});
  EXPECT_EQ(availability.longest_outage, std::chrono::seconds(5));
  EXPECT_EQ(availability.overlap, std::chrono::seconds(2));
  EXPECT_EQ(availability.changes, 4U);
}

}  // namespace
}  // namespace curvefs::test
