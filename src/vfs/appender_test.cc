#include "vfs/appender.h"

#include <gtest/gtest.h>

#include <thread>
#include <utility>

#include "base/limits.h"
#include "test/support/eventually.h"

namespace curvefs::vfs {
namespace {

constexpr InodeId kFile{7}, kTaken{8};                     // another mount has the lock of the second
constexpr InodeId kAway = MakeInodeId(PartitionId(1), 7);  // its copyset does not answer

struct FakeFile : Appender::Target {
  Status LockEnd(InodeId inode, bool lock) override {
    if (inode == kTaken) return asked_for_taken = true, taken.load();
    if (inode == kFile) locked = lock;
    return lock ? Code::kOk : unlocking;
  }
  Status StoreAtEnd(InodeId inode, const BufferSlice& bytes) override {
    if (inode == kAway) return away = true, away.wait(true), Code::kOk;
    EXPECT_TRUE(locked);
    ++attempts;
    if (failure == Code::kOk) content += bytes.view();
    return std::exchange(failure, Code::kOk);
  }
  void DroppedAppends(InodeId, const Status& why) override { gap = why.code(); }

  std::atomic<bool> locked = false, asked_for_taken = false, away = false;
  std::atomic<Code> taken = Code::kWouldBlock, gap = Code::kOk;
  std::string content;
  int attempts = 0;
  Code failure = Code::kOk, unlocking = Code::kOk;
};

class AppenderTest : public testing::Test {
 protected:
  Code Append(std::string_view bytes, bool gather = true) {
    return appender_.Append(kFile, BufferSlice::CopyOf(bytes), gather, &file_.gap).code();
  }

  FakeFile file_;
  Appender appender_{file_, std::chrono::hours(1)};
};

TEST_F(AppenderTest, GathersUnderTheLockUntilSomebodyLooks) {
  for (const char* line : {"a", "b", "c"}) ASSERT_EQ(Append(line), Code::kOk);
  EXPECT_TRUE(file_.locked && file_.content.empty());
  ASSERT_TRUE(appender_.Store(kFile).ok());
  EXPECT_EQ(file_.content, "abc");
  EXPECT_EQ(file_.attempts, 1);
  EXPECT_FALSE(file_.locked || appender_.any());
}

TEST_F(AppenderTest, KeepsTheOrderAndItsBound) {
  const std::string large(kStagedInlineMax / 2, '-');
  for (const std::string& bytes : {std::string("a"), large, large}) ASSERT_EQ(Append(bytes), Code::kOk);
  EXPECT_TRUE(file_.content == "a" + large);
  ASSERT_EQ(Append("z", /*gather=*/false), Code::kOk);
  EXPECT_TRUE(file_.content == "a" + large + large + "z");
}

TEST_F(AppenderTest, FollowsAnEndThatHasMoved) {
  ASSERT_EQ(Append("ours"), Code::kOk);
  file_.content = "theirs ";
  file_.failure = Code::kBusy;
  ASSERT_TRUE(appender_.StoreAll().ok());
  EXPECT_EQ(file_.content, "theirs ours");
}

TEST_F(AppenderTest, WhatCannotBeStoredIsDroppedAndTheNextAppendSaysSo) {
  for (const Code why : {Code::kQuotaExceeded, Code::kTimedOut}) {
    ASSERT_EQ(Append("lost"), Code::kOk);
    file_.failure = why;
    EXPECT_TRUE(appender_.Store(kFile).ok()) << "who only looks is not troubled";
    EXPECT_FALSE(file_.locked || appender_.any());
    EXPECT_EQ(Append("not taken"), why);
    EXPECT_EQ(Append("a", /*gather=*/false), Code::kOk);
  }
  EXPECT_EQ(file_.content, "aa");
}

TEST_F(AppenderTest, WhatIsStoredCountsWhateverBecomesOfTheLock) {
  file_.unlocking = Code::kTimedOut;
  ASSERT_EQ(Append("a"), Code::kOk);
  ASSERT_EQ(Append("b", /*gather=*/false), Code::kOk);
  EXPECT_EQ(file_.content, "ab");
}

TEST_F(AppenderTest, ACopysetThatIsAwayKeepsNoLockOfAnother) {
  Appender soon(file_, std::chrono::milliseconds(1));
  EXPECT_TRUE(soon.Append(kAway, BufferSlice::CopyOf("b"), true, nullptr).ok());
  EXPECT_TRUE(test::Eventually([&] { return file_.away.load(); }));
  EXPECT_TRUE(soon.Append(kFile, BufferSlice::CopyOf("a"), true, nullptr).ok());
  EXPECT_TRUE(test::Eventually([&] { return !file_.locked; }));
  file_.away = false;
  file_.away.notify_all();
}

TEST_F(AppenderTest, GivesALockBackByItselfWhileItWaitsForAnother) {
  Appender soon(file_, std::chrono::milliseconds(1));
  std::thread waiter(
      [&] { EXPECT_EQ(soon.Append(kTaken, BufferSlice::CopyOf("b"), true, nullptr).code(), Code::kIo); });
  EXPECT_TRUE(test::Eventually([&] { return file_.asked_for_taken.load(); }));
  EXPECT_TRUE(soon.Append(kFile, BufferSlice::CopyOf("a"), true, nullptr).ok());
  EXPECT_TRUE(test::Eventually([&] { return !file_.locked; }));
  EXPECT_EQ(file_.content, "a");
  file_.taken = Code::kIo;
  waiter.join();
}

}  // namespace
}  // namespace curvefs::vfs
