#include "metaserver/session/lock_table.h"

#include <gtest/gtest.h>

#include "base/limits.h"

namespace curvefs::metaserver {
namespace {

using meta::FileLock;
using meta::LockKind;
using meta::LockType;

const OpenFile kFile{FsId(1), InodeId(42)};
const OpenFile kOther{FsId(1), InodeId(43)};

FileLock Of(uint64_t session, LockType type, LockKind kind = LockKind::kRange) {
  return {.kind = kind, .type = type, .session = session, .owner = 5};
}

// One by one this took minutes, in which the leader did nothing else.
TEST(LockTableTest, AllLocksThatSessionsMayHaveAreSaidAgainOnOneFile) {
  LockTable table;
  for (uint64_t session = 1; session <= 3; ++session) {
    std::vector<std::pair<OpenFile, FileLock>> held(kMaxSessionLocks, {kFile, Of(session, LockType::kWrite)});
    for (uint64_t i = 0; i < held.size(); ++i)
      held[i].second.begin = held[i].second.last = 2 * i + session % 2;
    EXPECT_EQ(table.SayAgain(session, 1, held)->size(), session == 3 ? kMaxSessionLocks : 0);
  }
  table.Ended(1);
  EXPECT_EQ(table.size(), kMaxSessionLocks);
  EXPECT_EQ(table.Set(2, kOther, Of(2, LockType::kRead)).code(), Code::kNoMemory);
}

TEST(LockTableTest, LocksGoWithTheirSession) {
  LockTable table;
  EXPECT_TRUE(table.Set(1, kFile, Of(1, LockType::kWrite)).ok());
  EXPECT_TRUE(table.Set(2, kOther, Of(1, LockType::kWrite)).ok());
  EXPECT_EQ(table.Set(1, kFile, Of(2, LockType::kRead)).code(), Code::kWouldBlock);
  ASSERT_NE(table.Conflict(kFile, Of(2, LockType::kRead)), nullptr);
  EXPECT_EQ(table.Conflict(kFile, Of(1, LockType::kRead)), nullptr);
  table.Ended(1);
  EXPECT_EQ(table.size(), 0u);
  EXPECT_TRUE(table.Set(2, kFile, Of(2, LockType::kRead)).ok());
}

TEST(LockTableTest, WhatComesLateIsRefused) {
  LockTable table;
  EXPECT_TRUE(table.Set(5, kFile, Of(1, LockType::kWrite)).ok());
  EXPECT_TRUE(table.Set(5, kFile, Of(1, LockType::kWrite)).ok()) << "the same again";
  EXPECT_TRUE(table.Set(6, kFile, Of(1, LockType::kUnlock)).ok());
  EXPECT_EQ(table.Set(5, kFile, Of(1, LockType::kWrite)).code(), Code::kBusy);
  EXPECT_EQ(table.size(), 0u) << "it would be held by nobody who knows";
}

TEST(LockTableTest, WhoeverAsksForAnotherWholeLockGivesTheOldOneUp) {
  LockTable table;
  EXPECT_TRUE(table.Set(1, kFile, Of(1, LockType::kRead, LockKind::kWhole)).ok());
  EXPECT_TRUE(table.Set(1, kFile, Of(2, LockType::kRead, LockKind::kWhole)).ok());
  EXPECT_EQ(table.Set(2, kFile, Of(1, LockType::kWrite, LockKind::kWhole)).code(), Code::kWouldBlock);
  EXPECT_TRUE(table.Set(2, kFile, Of(2, LockType::kWrite, LockKind::kWhole)).ok());
}

TEST(LockTableTest, ANewLeaderHearsFirstWhatIsHeld) {
  LockTable table;
  table.Expect({{.session = 1}, {.session = 2}});
  EXPECT_TRUE(table.expecting());
  EXPECT_EQ(table.Set(1, kFile, Of(1, LockType::kWrite)).code(), Code::kUnavailable);
  auto lost = table.SayAgain(1, 7, {{kFile, Of(1, LockType::kWrite)}});
  ASSERT_TRUE(lost);
  EXPECT_TRUE(lost->empty());
  EXPECT_EQ(table.SayAgain(1, 6, {}).error().code(), Code::kBusy);
  EXPECT_EQ(table.size(), 1u);
  EXPECT_TRUE(table.expecting());
  lost = table.SayAgain(2, 1, {{kOther, Of(2, LockType::kRead)}, {kFile, Of(2, LockType::kRead)}});
  ASSERT_TRUE(lost);
  EXPECT_EQ(*lost, std::vector<size_t>{1});
  EXPECT_FALSE(table.expecting());
  table.Expect({{.session = 3}});
  EXPECT_EQ(table.size(), 0u);
  table.Ended(3);
  EXPECT_FALSE(table.expecting());
}

TEST(LockTableTest, IsBounded) {
  LockTable table;
  FileLock byte = Of(1, LockType::kWrite);
  for (uint64_t i = 0; i < kMaxLocks; ++i) {
    byte.begin = byte.last = 2 * i;
    ASSERT_TRUE(table.Set(i + 1, kFile, byte).ok());
  }
  byte.begin = byte.last = 2 * kMaxLocks;
  EXPECT_EQ(table.Set(kMaxLocks + 1, kFile, byte).code(), Code::kNoMemory);
  EXPECT_TRUE(table.Set(kMaxLocks + 1, kOther, byte).ok());
  byte.type = LockType::kUnlock;
  byte.begin = 0;
  EXPECT_TRUE(table.Set(kMaxLocks + 2, kFile, byte).ok());
  EXPECT_EQ(table.size(), 1u);
}

// All that a session holds it must be able to say again.
TEST(LockTableTest, ASessionHoldsNoMoreThanItCanSay) {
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
  EXPECT_EQ(table.Set(++order, kOther, more).code(), Code::kNoMemory);
  byte.type = LockType::kUnlock;
  byte.begin = byte.last = 0;
  EXPECT_TRUE(table.Set(++order, {FsId(1), InodeId(100)}, byte).ok());
  more.begin = 0;
  more.last = 100;
  EXPECT_TRUE(table.Set(++order, kOther, more).ok());
  more.type = LockType::kUnlock;
  more.begin = more.last = 50;
  EXPECT_EQ(table.Set(++order, kOther, more).code(), Code::kNoMemory) << "two would become of one";
  more.begin = 0;
  EXPECT_TRUE(table.Set(++order, kOther, more).ok());
}

TEST(LockTableTest, ABusyAppenderStarvesNobody) {
  LockTable table;
  const auto set = [&](uint64_t ms, uint64_t session, LockType type) {
    return table
        .Set(ms, kFile, Of(session, type, LockKind::kAppend), SteadyTime(std::chrono::milliseconds(ms)))
        .ok();
  };
  const auto again = [&](uint64_t ms, uint64_t session) {
    return set(ms, session, LockType::kUnlock) && set(ms, session, LockType::kWrite);
  };
  ASSERT_TRUE(set(0, 1, LockType::kWrite));
  EXPECT_FALSE(set(1, 2, LockType::kWrite));
  EXPECT_TRUE(again(5, 1));
  EXPECT_TRUE(set(15, 1, LockType::kWrite)) << "it has it";
  EXPECT_FALSE(again(20, 1));
  EXPECT_TRUE(set(21, 2, LockType::kWrite));
  EXPECT_FALSE(set(22, 1, LockType::kWrite));
  EXPECT_TRUE(again(200, 2)) << "the other asks no more";
  EXPECT_FALSE(set(201, 1, LockType::kWrite));
  EXPECT_FALSE(again(220, 2));
  EXPECT_TRUE(set(221, 3, LockType::kWrite)) << "it is not kept free for one who may be sleeping";
}

}  // namespace
}  // namespace curvefs::metaserver
