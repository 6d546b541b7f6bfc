#include "server/metaserver/session/lock_table.h"

#include <gtest/gtest.h>

#include "common/base/limits.h"

namespace curvefs::metaserver {
namespace {

using meta::FileLock;
using meta::LockKind;
using meta::LockType;

const OpenFile kLocked{FsId(1), InodeId(42)};
const OpenFile kUnrelated{FsId(1), InodeId(43)};

FileLock Of(uint64_t session, LockType type, LockKind kind = LockKind::kRange) {
  return {.kind = kind, .type = type, .session = session, .owner = 5};
}

// Adding these locks one at a time would block the leader for minutes.
TEST(LockTableTest, ReplaysMaximumNumberOfLocksOnOneFile) {
  LockTable table;
  for (uint64_t session = 1; session <= 3; ++session) {
    std::vector<std::pair<OpenFile, FileLock>> held(kMaxSessionLocks,
                                                    {kLocked, Of(session, LockType::kWrite)});
    for (uint64_t i = 0; i < held.size(); ++i)
      held[i].second.begin = held[i].second.last = 2 * i + session % 2;
    EXPECT_EQ(table.Replay(session, 1, held)->size(), session == 3 ? kMaxSessionLocks : 0);
  }
  table.RemoveSession(1);
  EXPECT_EQ(table.size(), kMaxSessionLocks);
  EXPECT_EQ(table.Set(2, kUnrelated, Of(2, LockType::kRead)).code(), Code::kNoMemory);
}

TEST(LockTableTest, LocksAreReleasedWhenSessionEnds) {
  LockTable table;
  EXPECT_TRUE(table.Set(1, kLocked, Of(1, LockType::kWrite)).ok());
  EXPECT_TRUE(table.Set(2, kUnrelated, Of(1, LockType::kWrite)).ok());
  EXPECT_EQ(table.Set(1, kLocked, Of(2, LockType::kRead)).code(), Code::kWouldBlock);
  ASSERT_NE(table.Conflict(kLocked, Of(2, LockType::kRead)), nullptr);
  EXPECT_EQ(table.Conflict(kLocked, Of(1, LockType::kRead)), nullptr);
  table.RemoveSession(1);
  EXPECT_EQ(table.size(), 0u);
  EXPECT_TRUE(table.Set(2, kLocked, Of(2, LockType::kRead)).ok());
}

TEST(LockTableTest, RejectsStaleRequest) {
  LockTable table;
  EXPECT_TRUE(table.Set(5, kLocked, Of(1, LockType::kWrite)).ok());
  EXPECT_TRUE(table.Set(5, kLocked, Of(1, LockType::kWrite)).ok()) << "a retry";
  EXPECT_TRUE(table.Set(6, kLocked, Of(1, LockType::kUnlock)).ok());
  EXPECT_EQ(table.Set(5, kLocked, Of(1, LockType::kWrite)).code(), Code::kBusy);
  EXPECT_EQ(table.size(), 0u) << "the stale request must not leak a lock";
}

TEST(LockTableTest, FlockConversionReleasesOldLock) {
  LockTable table;
  EXPECT_TRUE(table.Set(1, kLocked, Of(1, LockType::kRead, LockKind::kWhole)).ok());
  EXPECT_TRUE(table.Set(1, kLocked, Of(2, LockType::kRead, LockKind::kWhole)).ok());
  EXPECT_EQ(table.Set(2, kLocked, Of(1, LockType::kWrite, LockKind::kWhole)).code(), Code::kWouldBlock);
  EXPECT_TRUE(table.Set(2, kLocked, Of(2, LockType::kWrite, LockKind::kWhole)).ok());
}

TEST(LockTableTest, NewLeaderRequiresReplayFirst) {
  LockTable table;
  table.ExpectReplay({{.session = 1}, {.session = 2}});
  EXPECT_TRUE(table.awaiting_replay());
  EXPECT_EQ(table.Set(1, kLocked, Of(1, LockType::kWrite)).code(), Code::kUnavailable);
  auto lost = table.Replay(1, 7, {{kLocked, Of(1, LockType::kWrite)}});
  ASSERT_TRUE(lost);
  EXPECT_TRUE(lost->empty());
  EXPECT_EQ(table.Replay(1, 6, {}).error().code(), Code::kBusy);
  EXPECT_EQ(table.size(), 1u);
  EXPECT_TRUE(table.awaiting_replay());
  lost = table.Replay(2, 1, {{kUnrelated, Of(2, LockType::kRead)}, {kLocked, Of(2, LockType::kRead)}});
  ASSERT_TRUE(lost);
  EXPECT_EQ(*lost, std::vector<size_t>{1});
  EXPECT_FALSE(table.awaiting_replay());
  table.ExpectReplay({{.session = 3}});
  EXPECT_EQ(table.size(), 0u);
  table.RemoveSession(3);
  EXPECT_FALSE(table.awaiting_replay());
}

TEST(LockTableTest, NewLeaderDoesNotWaitForMaintenance) {
  LockTable table;
  table.ExpectReplay({{.session = 1}, {.session = 2, .owner = "maintenance by metaserver 1"}});
  EXPECT_TRUE(table.awaiting_replay());
  ASSERT_TRUE(table.Replay(1, 1, {}));
  EXPECT_FALSE(table.awaiting_replay());
}

TEST(LockTableTest, LimitsLocksPerFile) {
  LockTable table;
  FileLock byte = Of(1, LockType::kWrite);
  for (uint64_t i = 0; i < kMaxLocks; ++i) {
    byte.begin = byte.last = 2 * i;
    ASSERT_TRUE(table.Set(i + 1, kLocked, byte).ok());
  }
  byte.begin = byte.last = 2 * kMaxLocks;
  EXPECT_EQ(table.Set(kMaxLocks + 1, kLocked, byte).code(), Code::kNoMemory);
  EXPECT_TRUE(table.Set(kMaxLocks + 1, kUnrelated, byte).ok());
  byte.type = LockType::kUnlock;
  byte.begin = 0;
  EXPECT_TRUE(table.Set(kMaxLocks + 2, kLocked, byte).ok());
  EXPECT_EQ(table.size(), 1u);
}

// A session must be able to replay all of its locks in one request.
TEST(LockTableTest, LimitsLocksPerSession) {
  LockTable table;
  uint64_t order = 0;
  FileLock byte = Of(1, LockType::kWrite);
  size_t held = 0;
  for (uint64_t file = 100; held < kMaxSessionLocks; ++file) {
    for (uint64_t i = 0; i < kMaxLocks / 10 && held < kMaxSessionLocks; ++i, ++held) {
      byte.begin = byte.last = 2 * i;
      ASSERT_TRUE(table.Set(++order, {FsId(1), InodeId(file)}, byte).ok());
    }
  }
  FileLock more = Of(1, LockType::kWrite);
  EXPECT_EQ(table.Set(++order, kUnrelated, more).code(), Code::kNoMemory);
  byte.type = LockType::kUnlock;
  byte.begin = byte.last = 0;
  EXPECT_TRUE(table.Set(++order, {FsId(1), InodeId(100)}, byte).ok());
  more.begin = 0;
  more.last = 100;
  EXPECT_TRUE(table.Set(++order, kUnrelated, more).ok());
  more.type = LockType::kUnlock;
  more.begin = more.last = 50;
  EXPECT_EQ(table.Set(++order, kUnrelated, more).code(), Code::kNoMemory) << "the unlock would split a range";
  more.begin = 0;
  EXPECT_TRUE(table.Set(++order, kUnrelated, more).ok());
}

TEST(LockTableTest, BusyAppenderDoesNotStarveOthers) {
  LockTable table;
  const auto set = [&](uint64_t ms, uint64_t session, LockType type) {
    return table
        .Set(ms, kLocked, Of(session, type, LockKind::kAppend), SteadyTime(std::chrono::milliseconds(ms)))
        .ok();
  };
  const auto relock = [&](uint64_t ms, uint64_t session) {
    return set(ms, session, LockType::kUnlock) && set(ms, session, LockType::kWrite);
  };
  ASSERT_TRUE(set(0, 1, LockType::kWrite));
  EXPECT_FALSE(set(1, 2, LockType::kWrite));
  EXPECT_TRUE(relock(5, 1));
  EXPECT_TRUE(set(15, 1, LockType::kWrite)) << "it already holds the lock";
  EXPECT_FALSE(relock(20, 1));
  EXPECT_TRUE(set(21, 2, LockType::kWrite));
  EXPECT_FALSE(set(22, 1, LockType::kWrite));
  EXPECT_TRUE(relock(200, 2)) << "the waiter has stopped polling";
  EXPECT_FALSE(set(201, 1, LockType::kWrite));
  EXPECT_FALSE(relock(220, 2));
  EXPECT_TRUE(set(221, 3, LockType::kWrite)) << "the lock is not reserved for one particular waiter";
}

}  // namespace
}  // namespace curvefs::metaserver
