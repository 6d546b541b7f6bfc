// Tests the leader's side of read leases. client/cache/lease_protocol_test.cc tests both sides together.
#include "metaserver/lease/lease_table.h"

#include <gtest/gtest.h>

namespace curvefs::metaserver {
namespace {

constexpr LeaseTable::Item kDir{FsId(1), InodeId(1)}, kFile{FsId(1), InodeId(2)};
constexpr uint8_t kA = LeaseTable::kAttributes, kN = LeaseTable::kNames;

struct SentRecall {
  uint64_t session = 0, number = 0;
  LeaseTable::Parts parts_recalled;
  bool all = false;
};

class Leases : public testing::Test {
 protected:
  Leases() { table_.Start(1'000); }
  static SteadyTime At(int ms) { return SteadyTime(std::chrono::milliseconds(ms)); }
  void GrantUntil(uint64_t session, const LeaseTable::Item& item, uint8_t parts, int until) {
    ASSERT_NE(table_.Touch(session, 1), 0u);
    ASSERT_TRUE(table_.Grant(session, item, parts));
    table_.Extend(session, At(until));
  }
  // Starts a mutation by session `self` at time `now`. Returns the recall that it waits for, or 0.
  uint64_t Mutate(uint64_t self, const LeaseTable::Item& item, uint8_t parts, int now) {
    const uint64_t recall = table_.Recall(self, {{item, parts}}, At(now));
    if (recall != 0) table_.OnRecallDone(recall, [this] { ++ready_; });
    return recall;
  }

  std::vector<SentRecall> recalls_;
  int ready_ = 0;
  LeaseTable table_{[this](uint64_t session, uint64_t number, const LeaseTable::Parts& parts_recalled,
                           bool all) { recalls_.push_back({session, number, parts_recalled, all}); },
                    LeaseTable::Bounds{.items_per_session = 3, .items = 5, .leases = 7}};
};

// The client's kernel uses a cached directory dentry until it expires, even after the client acknowledges a
// recall.
TEST_F(Leases, DentryLeaseSurvivesAttributeRecall) {
  constexpr uint8_t kP = LeaseTable::kDentry;
  GrantUntil(1, kDir, kA | kP, 100);
  table_.AcknowledgeRecall(1, Mutate(2, kDir, kA | kN, 10));
  EXPECT_EQ(table_.HeldParts(1, kDir), 0);
  const uint64_t moved = Mutate(2, kDir, kA | kP, 11);
  ASSERT_NE(moved, 0u);
  EXPECT_EQ(recalls_.back().parts_recalled, (LeaseTable::Parts{{kDir, kP}}));
  ready_ = 0;
  table_.AcknowledgeRecall(1, moved, At(30));
  EXPECT_EQ(ready_, 0);
  table_.Tick(At(31));
  EXPECT_EQ(ready_, 1);
  EXPECT_EQ(Mutate(2, kDir, kA | kP, 32), 0u);
  // After a reconnect the client has dropped its cache, but its kernel has not.
  ready_ = 0;
  GrantUntil(1, kDir, kA | kP, 100);
  ASSERT_NE(table_.Touch(1, 2), 0u);
  EXPECT_EQ(Mutate(2, kFile, kA, 33), 0u);
  const uint64_t other = Mutate(2, kDir, kA | kP, 33);
  ASSERT_NE(other, 0u);
  table_.AcknowledgeRecall(1, other);
  EXPECT_EQ(ready_, 0);
  table_.Tick(At(101));
  EXPECT_EQ(ready_, 1);
}

TEST_F(Leases, MutationWaitsOnlyForOtherHoldersOfThatPart) {
  GrantUntil(1, kDir, kA | kN, 100);
  GrantUntil(2, kDir, kN, 100);
  GrantUntil(3, kFile, kA, 100);
  const uint64_t recall = Mutate(1, kDir, kN, 10);
  ASSERT_NE(recall, 0u);
  ASSERT_EQ(recalls_.size(), 1u);
  EXPECT_EQ(recalls_[0].session, 2u);
  EXPECT_EQ(recalls_[0].parts_recalled, (LeaseTable::Parts{{kDir, kN}}));
  EXPECT_FALSE(table_.Grant(2, kDir, kN));  // A mutation is pending.
  EXPECT_TRUE(table_.Grant(1, kDir, kN));   // An existing lease stays valid.
  table_.AcknowledgeRecall(3, recall);
  EXPECT_EQ(ready_, 0);
  table_.AcknowledgeRecall(2, recall);
  EXPECT_EQ(ready_, 1);
  EXPECT_EQ(table_.HeldParts(1, kDir), kA | kN);
  EXPECT_EQ(table_.HeldParts(2, kDir), 0);
  EXPECT_EQ(Mutate(1, kDir, kA | kN, 11), 0u);
}

TEST_F(Leases, RecallEndsWhenLeaseExpires) {
  GrantUntil(1, kFile, kA, 100);
  ASSERT_NE(Mutate(2, kFile, kA, 99), 0u);
  table_.Tick(At(99));
  EXPECT_EQ(ready_, 0);
  table_.Tick(At(100));
  EXPECT_EQ(ready_, 1);
  GrantUntil(1, kFile, kA, 200);
  EXPECT_EQ(Mutate(2, kFile, kA, 200), 0u);  // No wait, but the recall is still sent.
  EXPECT_EQ(recalls_.back().number, 0u);
}

TEST_F(Leases, SecondMutationSharesPendingRecall) {
  GrantUntil(1, kFile, kA, 100);
  const uint64_t first = Mutate(2, kFile, kA, 10);
  ASSERT_NE(Mutate(3, kFile, kA, 10), 0u);
  EXPECT_EQ(recalls_.size(), 1u);
  table_.AcknowledgeRecall(1, first);
  EXPECT_EQ(ready_, 2);
}

// Each mutation is evaluated again while the other still waits. Session 1 keeps extending its leases, so they
// never expire.
TEST_F(Leases, TwoMutationsDoNotLivelock) {
  GrantUntil(1, kFile, kA, 100);
  std::function<void()> evaluate = [&] {
    const uint64_t recall = table_.Recall(2, {{kFile, kA}}, At(10));
    if (recall == 0) {
      ++ready_;
    } else {
      table_.OnRecallDone(recall, evaluate);
    }
  };
  evaluate();
  evaluate();
  for (size_t i = 0; i < recalls_.size() && i < 10; ++i) {
    table_.Extend(1, At(1'000));
    table_.AcknowledgeRecall(1, recalls_[i].number);
  }
  EXPECT_EQ(ready_, 2);
  EXPECT_FALSE(table_.has_recalls());
}

TEST_F(Leases, NoGrantWhileItemIsBeingMutated) {
  ASSERT_NE(table_.Touch(1, 1), 0u);
  table_.BeginMutation({{kFile, kA}});
  EXPECT_FALSE(table_.Grant(1, kFile, kA));
  table_.BeginMutation({{kFile, kA}});
  table_.EndMutation({{kFile, kA}});
  EXPECT_FALSE(table_.Grant(1, kFile, kA));
  table_.EndMutation({{kFile, kA}});
  EXPECT_TRUE(table_.Grant(1, kFile, kA));
}

TEST_F(Leases, NewConnectionStartsNewEpoch) {
  const uint64_t epoch = table_.Touch(1, 5);
  ASSERT_TRUE(table_.Grant(1, kFile, kA));
  table_.Extend(1, At(100));
  EXPECT_EQ(table_.Touch(1, 5), epoch);
  const uint64_t recall = Mutate(2, kFile, kA, 10);
  ASSERT_NE(recall, 0u);
  EXPECT_NE(table_.Touch(1, 6), epoch);
  EXPECT_EQ(table_.Touch(1, 5), 0u);  // A late request on the old connection.
  table_.Tick(At(11));
  EXPECT_EQ(ready_, 1);  // The client has dropped its cache.
}

TEST_F(Leases, SessionAtItsLimitLosesAllLeases) {
  for (uint64_t i = 1; i <= 3; ++i) GrantUntil(1, {FsId(1), InodeId(i)}, kA, 100);
  EXPECT_FALSE(table_.Grant(1, {FsId(1), InodeId(4)}, kA));
  ASSERT_TRUE(recalls_.back().all);
  EXPECT_FALSE(table_.Grant(1, {FsId(1), InodeId(4)}, kA));
  EXPECT_EQ(table_.HeldParts(1, {FsId(1), InodeId(1)}), kA);  // Until the recall is acknowledged.
  table_.AcknowledgeRecall(1, recalls_.back().number);
  EXPECT_EQ(table_.HeldParts(1, {FsId(1), InodeId(1)}), 0);
  EXPECT_TRUE(table_.Grant(1, {FsId(1), InodeId(4)}, kA));
}

TEST_F(Leases, FullTableEvictsLeastRecentlyActiveSession) {
  for (uint64_t i = 1; i <= 5; ++i) GrantUntil(i <= 3 ? 2 : 1, {FsId(1), InodeId(i)}, kA, i <= 3 ? 50 : 100);
  const LeaseTable::Item more{FsId(1), InodeId(6)};
  EXPECT_FALSE(table_.Grant(1, more, kA) || table_.Grant(1, more, kA));
  ASSERT_EQ(recalls_.size(), 1u);
  EXPECT_TRUE(recalls_[0].all && recalls_[0].session == 2);
  table_.AcknowledgeRecall(2, recalls_[0].number);
  EXPECT_TRUE(table_.Grant(1, more, kA));
  // The same applies when many sessions lease one item.
  for (uint64_t session = 3; session <= 6; ++session) GrantUntil(session, more, kA, 200);
  EXPECT_FALSE(table_.Grant(2, more, kA));
  EXPECT_TRUE(recalls_.back().all && recalls_.back().session == 1);
  table_.RemoveSession(1);
  EXPECT_TRUE(table_.Grant(2, more, kA));
}

TEST_F(Leases, ReleasedLeasesDoNotCountTowardLimits) {
  for (uint64_t i = 1; i <= 10; ++i) {
    GrantUntil(1, {FsId(1), InodeId(i)}, kA | kN, 100);
    table_.Release(1, {FsId(1), InodeId(i)});
  }
  EXPECT_EQ(table_.size(), 0u);
  EXPECT_EQ(Mutate(2, {FsId(1), InodeId(1)}, kA, 10), 0u);
  EXPECT_TRUE(recalls_.empty());
}

TEST_F(Leases, RecallEndsWithSessionOrLeadership) {
  GrantUntil(1, kFile, kA, 100);
  GrantUntil(2, kDir, kA, 100);
  ASSERT_NE(Mutate(3, kFile, kA, 10), 0u);
  ASSERT_NE(Mutate(3, kDir, kA, 10), 0u);
  table_.RemoveSession(1);
  EXPECT_EQ(ready_, 1);
  table_.Clear();
  EXPECT_EQ(ready_, 2);
  EXPECT_FALSE(table_.has_sessions());
}

}  // namespace
}  // namespace curvefs::metaserver
