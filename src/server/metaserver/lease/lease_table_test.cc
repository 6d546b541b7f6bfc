// Tests the leader's side of read leases. client/meta/cache/lease_protocol_test.cc tests both sides
// together.
#include "server/metaserver/lease/lease_table.h"

#include <gtest/gtest.h>

namespace curvefs::metaserver {
namespace {

constexpr LeaseTable::Item kDir{FsId(1), InodeId(1)}, kFile{FsId(1), InodeId(2)};
constexpr uint8_t kA = LeaseTable::kAttributes, kN = LeaseTable::kNames;

using Inodes = std::set<InodeId>;
using Names = std::set<std::pair<InodeId, std::string>>;

// Returns an entry of kDir. Its text is the decimal number.
constexpr LeaseTable::Item Name(uint64_t number) {
  return {kDir.fs, kDir.inode, number};
}

struct SentRecall {
  uint64_t session = 0, number = 0;
  LeaseTable::Recalled items;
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
    LeaseTable::Changes changes{.parts = {{item, parts}}};
    if (item.name != 0) changes.names[item] = std::to_string(item.name);
    const uint64_t recall = table_.Recall(self, changes, At(now));
    if (recall != 0) table_.OnRecallDone(recall, [this] { ++ready_; });
    return recall;
  }

  std::vector<SentRecall> recalls_;
  int ready_ = 0;
  LeaseTable table_{
      [this](uint64_t session, uint64_t number, const LeaseTable::Recalled& items) {
        recalls_.push_back({session, number, items});
      },
      LeaseTable::Bounds{.items_per_session = 3, .items = 5, .leases = 7, .names_per_listing = 3}};
};

TEST_F(Leases, MutationWaitsOnlyForOtherHoldersOfThatPart) {
  GrantUntil(1, kDir, kA | kN, 100);
  GrantUntil(2, kDir, kN, 100);
  GrantUntil(3, kFile, kA, 100);
  const uint64_t recall = Mutate(1, kDir, kN, 10);
  ASSERT_NE(recall, 0u);
  ASSERT_EQ(recalls_.size(), 1u);
  EXPECT_EQ(recalls_[0].session, 2u);
  EXPECT_EQ(recalls_[0].items.directories, Inodes{kDir.inode});
  EXPECT_EQ(recalls_[0].items.attributes, Inodes{});
  EXPECT_FALSE(table_.Grant(2, kDir, kN));  // A mutation is pending.
  EXPECT_TRUE(table_.Grant(1, kDir, kA));   // An existing lease stays valid.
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
    const uint64_t recall = table_.Recall(2, {.parts = {{kFile, kA}}}, At(10));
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

TEST_F(Leases, NewConnectionStartsNewEpochWhenOldLeasesExpire) {
  const uint64_t epoch = table_.Touch(1, 5);
  ASSERT_TRUE(table_.Grant(1, kFile, kA));
  table_.Extend(1, At(100));
  EXPECT_EQ(table_.Touch(1, 5), epoch);
  const uint64_t recall = Mutate(2, kFile, kA, 10);
  ASSERT_NE(recall, 0u);
  EXPECT_EQ(table_.Touch(1, 6), 0u);
  table_.Tick(At(99));
  EXPECT_EQ(ready_, 0);  // The client has dropped its cache, but its kernel may not have.
  table_.Tick(At(100));
  EXPECT_EQ(ready_, 1);
  EXPECT_GT(table_.Touch(1, 6), epoch);
  EXPECT_EQ(table_.Touch(1, 5), 0u);  // A late request on the old connection.
}

TEST_F(Leases, SessionAtItsLimitLosesAllLeases) {
  for (uint64_t i = 1; i <= 3; ++i) GrantUntil(1, {FsId(1), InodeId(i)}, kA, 100);
  EXPECT_FALSE(table_.Grant(1, {FsId(1), InodeId(4)}, kA));
  ASSERT_TRUE(recalls_.back().items.all);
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
  EXPECT_TRUE(recalls_[0].items.all && recalls_[0].session == 2);
  table_.AcknowledgeRecall(2, recalls_[0].number);
  EXPECT_TRUE(table_.Grant(1, more, kA));
  // The same applies when many sessions lease one item.
  for (uint64_t session = 3; session <= 6; ++session) GrantUntil(session, more, kA, 200);
  EXPECT_FALSE(table_.Grant(2, more, kA));
  EXPECT_TRUE(recalls_.back().items.all && recalls_.back().session == 1);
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

TEST_F(Leases, FencedSessionKeepsItsLeasesUntilTheyExpire) {
  GrantUntil(1, kFile, kA, 100);
  table_.FenceSession(1);
  EXPECT_FALSE(table_.Extend(1, At(200)));
  ASSERT_NE(Mutate(2, kFile, kA, 10), 0u);
  table_.Tick(At(99));
  EXPECT_EQ(ready_, 0);
  table_.Tick(At(100));
  EXPECT_EQ(ready_, 1);
  EXPECT_FALSE(table_.HasSession(1) || table_.has_recalls());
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
  EXPECT_FALSE(table_.HasSession(2));
}

// ---- Names and listings

TEST_F(Leases, MutationOfNameRecallsOnlyThatName) {
  GrantUntil(1, Name(7), kN, 100);
  GrantUntil(1, Name(8), kN, 100);
  EXPECT_EQ(Mutate(2, Name(9), kN, 10), 0u);
  EXPECT_EQ(Mutate(2, kDir, kA, 10), 0u);
  const uint64_t recall = Mutate(2, Name(7), kN, 10);
  ASSERT_EQ(recalls_.size(), 1u);
  EXPECT_EQ(recalls_[0].items.names, (Names{{kDir.inode, "7"}}));
  EXPECT_EQ(recalls_[0].items.directories, Inodes{});
  EXPECT_EQ(table_.HeldParts(1, Name(7)), 0);
  EXPECT_EQ(table_.HeldParts(1, Name(8)), kN);
  table_.AcknowledgeRecall(1, recall);
  EXPECT_EQ(ready_, 1);
}

TEST_F(Leases, PendingMutationOfNameBlocksThatNameAndListing) {
  GrantUntil(1, kDir, kN, 100);
  table_.BeginMutation({{Name(7), kN}});
  EXPECT_FALSE(table_.Grant(1, Name(7), kN));
  EXPECT_FALSE(table_.Grant(1, kDir, kN)) << "a renewed listing would cover the name again";
  EXPECT_TRUE(table_.Grant(1, Name(8), kN));
  table_.EndMutation({{Name(7), kN}});
  EXPECT_TRUE(table_.Grant(1, Name(7), kN));
  EXPECT_TRUE(table_.Grant(1, kDir, kN));
}

TEST_F(Leases, NameIsRecalledFromListingOnceUntilItIsReadAgain) {
  const auto recalls_name = [&] {
    const uint64_t recall = Mutate(2, Name(7), kN, 10);
    table_.AcknowledgeRecall(1, recall);
    return recall != 0 && recalls_.back().items.names == Names{{kDir.inode, "7"}};
  };
  GrantUntil(1, kDir, kN, 100);
  EXPECT_TRUE(recalls_name());
  EXPECT_EQ(table_.HeldParts(1, kDir), kN);
  EXPECT_FALSE(recalls_name());
  GrantUntil(1, kDir, kA, 100);
  EXPECT_FALSE(recalls_name());
  for (const LeaseTable::Item& read : {Name(7), kDir}) {
    GrantUntil(1, read, kN, 100);
    EXPECT_TRUE(recalls_name());
    EXPECT_FALSE(recalls_name());
  }
}

TEST_F(Leases, SecondMutationOfListedNameSharesPendingRecall) {
  GrantUntil(1, kDir, kN, 100);
  const uint64_t first = Mutate(2, Name(7), kN, 10);
  ASSERT_NE(Mutate(3, Name(7), kN, 10), 0u);
  EXPECT_EQ(recalls_.size(), 1u);
  table_.AcknowledgeRecall(1, first);
  EXPECT_EQ(ready_, 2);
}

TEST_F(Leases, ListingIsRecalledAfterTooManyOfItsNames) {
  GrantUntil(1, kDir, kA | kN, 100);
  for (uint64_t name = 1; name <= 3; ++name) {
    table_.AcknowledgeRecall(1, Mutate(2, Name(name), kN, 10));
    EXPECT_EQ(recalls_.back().items.directories, name < 3 ? Inodes{} : Inodes{kDir.inode});
  }
  EXPECT_EQ(table_.HeldParts(1, kDir), kA);
  EXPECT_EQ(Mutate(2, Name(4), kN, 10), 0u);
  EXPECT_EQ(recalls_.size(), 3u);
}

TEST_F(Leases, ExpiredListingIsRecalledEntirelyWithoutWaiting) {
  GrantUntil(1, kDir, kN, 100);
  EXPECT_EQ(Mutate(2, Name(7), kN, 100), 0u);
  ASSERT_EQ(recalls_.size(), 1u);
  EXPECT_EQ(recalls_[0].items.directories, Inodes{kDir.inode});
  EXPECT_EQ(table_.size(), 0u);
}

TEST_F(Leases, AdoptedNameIsRecalled) {
  table_.Adopt(1, Name(7));
  EXPECT_EQ(table_.size(), 0u) << "the session has never had a lease";
  GrantUntil(1, kFile, kA, 100);
  table_.Adopt(1, Name(7));
  EXPECT_NE(Mutate(2, Name(7), kN, 10), 0u);
}

// After a reconnect the client has dropped its cache, but its kernel may still use the names.
TEST_F(Leases, ReconnectDelaysOnlyMutationsOfLeasedNamesAndOnlyUntilExpiry) {
  GrantUntil(1, Name(7), kN, 100);
  GrantUntil(1, Name(8), kN, 100);
  table_.Touch(1, 2);
  EXPECT_EQ(std::ranges::count(table_.SessionsWithUnexpiredLeases(At(99)), 1u), 1);
  EXPECT_EQ(Mutate(2, Name(9), kN, 10), 0u);
  ASSERT_NE(Mutate(2, Name(7), kN, 10), 0u);
  table_.Touch(1, 3);
  table_.AcknowledgeRecall(1, ~uint64_t{0});
  EXPECT_FALSE(table_.Grant(1, kFile, kA));
  EXPECT_FALSE(table_.Extend(1, At(200)));
  table_.Tick(At(99));
  EXPECT_EQ(ready_, 0);
  table_.Tick(At(100));
  EXPECT_EQ(ready_, 1);
  EXPECT_EQ(table_.size(), 0u);
  EXPECT_FALSE(table_.has_recalls());
}

// ---- Delegations

TEST_F(Leases, DelegationRecallsCoveredNamesAndFiles) {
  constexpr LeaseTable::Item kMoved{FsId(1), InodeId(3)};
  GrantUntil(1, Name(7), kN, 100);
  ASSERT_TRUE(table_.Grant(1, kFile, kA, kDir.inode));
  ASSERT_TRUE(table_.Grant(1, kMoved, kA, kDir.inode));
  ASSERT_TRUE(table_.Grant(1, kMoved, kA, InodeId(9)));
  GrantUntil(2, Name(8), kN, 100);
  const uint64_t recall = Mutate(2, kDir, kA | kN | LeaseTable::kCovered, 10);
  ASSERT_EQ(recalls_.size(), 1u);
  EXPECT_EQ(recalls_[0].items.attributes, Inodes{kFile.inode});
  EXPECT_EQ(recalls_[0].items.directories, Inodes{kDir.inode});
  EXPECT_EQ(table_.HeldParts(1, Name(7)), 0);
  EXPECT_EQ(table_.HeldParts(1, kMoved), kA);
  EXPECT_EQ(table_.HeldParts(2, Name(8)), kN);
  EXPECT_FALSE(table_.Grant(1, kFile, kA, kDir.inode));
  EXPECT_NE(Mutate(3, kFile, kA, 10), 0u) << "session 1 may still use the file";
  table_.AcknowledgeRecall(1, recall);
  EXPECT_EQ(ready_, 2);
}

TEST_F(Leases, PermissionsSurviveOnlyChangesOfEntries) {
  constexpr uint8_t kEntries = kA | LeaseTable::kOnlyEntries;
  table_.BeginMutation({{kDir, kEntries}, {Name(1), kN}});
  GrantUntil(1, kDir, LeaseTable::kPermissions, 100);
  EXPECT_FALSE(table_.Grant(1, kDir, kA));
  EXPECT_EQ(Mutate(2, kDir, kEntries, 10), 0u);
  EXPECT_NE(Mutate(2, kDir, kA, 10), 0u);
  EXPECT_EQ(recalls_.at(0).items.attributes, Inodes{kDir.inode});
  EXPECT_FALSE(table_.Grant(1, kDir, LeaseTable::kPermissions));
}

TEST_F(Leases, OnlyFirstNewNameIsRecalledFromListing) {
  constexpr uint8_t kNew = kN | LeaseTable::kNewName;
  GrantUntil(1, kDir, kN, 100);
  GrantUntil(1, Name(50), kN, 100);
  const uint64_t first = Mutate(2, Name(1), kNew, 10);
  EXPECT_NE(Mutate(2, Name(2), kNew, 10), 0u) << "the listing is complete until the acknowledgment";
  table_.AcknowledgeRecall(1, first);
  for (uint64_t name = 2; name < 20; ++name) EXPECT_EQ(Mutate(2, Name(name), kNew, 10), 0u);
  EXPECT_EQ(Mutate(2, Name(19), kN, 10), 0u);
  ASSERT_EQ(recalls_.size(), 1u);
  Mutate(2, Name(50), kNew, 10);  // The session has looked it up.
  Mutate(2, Name(60), kN, 10);    // It was listed.
  EXPECT_EQ(recalls_.size(), 3u);
}

}  // namespace
}  // namespace curvefs::metaserver
