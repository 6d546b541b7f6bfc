#include "client/vfs/appender.h"

#include <gtest/gtest.h>

#include <thread>
#include <utility>

#include "base/limits.h"
#include "test/support/eventually.h"

namespace curvefs::client {
namespace {

constexpr InodeId kFile{7}, kTaken{8};  // another mount has the lock of the second

struct FakeFile : Appender::Target {
  Status LockEnd(InodeId inode, bool lock) override {
    if (inode == kTaken) return asked_for_taken = true, taken.load();
    locked = lock;
    return {};
  }
  Status StoreAtEnd(InodeId, const BufferSlice& bytes, std::optional<uint64_t>* offset) override {
    EXPECT_TRUE(locked);
    *offset = content.size();
    ++attempts;
    if (failure == Code::kOk || only_the_answer_fails) content += bytes.view();
    return std::exchange(failure, Code::kOk);
  }
  Result<bool> HasAt(InodeId, uint64_t offset, std::string_view bytes) override {
    return content.substr(offset).starts_with(bytes);
  }
  void Refused(InodeId, Code why) override { refused = why; }

  std::atomic<bool> locked = false, asked_for_taken = false;
  std::atomic<Code> taken = Code::kWouldBlock;
  std::string content;
  int attempts = 0;
  Code failure = Code::kOk, refused = Code::kOk;
  bool only_the_answer_fails = false;
};

class AppenderTest : public testing::Test {
 protected:
  Code Append(std::string_view bytes, bool gather = true) {
    return appender_.Append(kFile, BufferSlice::CopyOf(bytes), gather).code();
  }

  FakeFile file_;
  Appender appender_{file_, std::chrono::hours(1)};
};

TEST_F(AppenderTest, GathersUnderTheLockUntilSomebodyLooks) {
  for (const char* line : {"a", "b", "c"}) ASSERT_EQ(Append(line), Code::kOk);
  EXPECT_TRUE(file_.locked && file_.content.empty());
  appender_.Show(kFile);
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

TEST_F(AppenderTest, WhatFailedIsStoredLaterAndOnce) {
  for (const bool stored : {false, true}) {
    file_.content.clear();
    file_.failure = Code::kIo;
    file_.only_the_answer_fails = stored;
    ASSERT_EQ(Append("a"), Code::kOk);
    EXPECT_EQ(Append("not taken", /*gather=*/false), Code::kIo);
    EXPECT_FALSE(file_.locked);
    file_.content += "-";
    ASSERT_EQ(Append("a"), Code::kOk);
    ASSERT_TRUE(appender_.Store(kFile).ok());
    EXPECT_EQ(file_.content, stored ? "a-a" : "-aa");
  }
}

TEST_F(AppenderTest, WhatFindsNoRoomIsDroppedAndTold) {
  ASSERT_EQ(Append("a"), Code::kOk);
  file_.failure = Code::kQuotaExceeded;
  appender_.Show(kFile);
  EXPECT_EQ(file_.refused, Code::kQuotaExceeded);
  EXPECT_FALSE(file_.locked || appender_.any());
}

TEST_F(AppenderTest, GivesALockBackByItselfWhileItWaitsForAnother) {
  Appender soon(file_, std::chrono::milliseconds(1));
  std::thread waiter(
      [&] { EXPECT_EQ(soon.Append(kTaken, BufferSlice::CopyOf("b"), true).code(), Code::kIo); });
  EXPECT_TRUE(test::Eventually([&] { return file_.asked_for_taken.load(); }));
  EXPECT_TRUE(soon.Append(kFile, BufferSlice::CopyOf("a"), true).ok());
  EXPECT_TRUE(test::Eventually([&] { return !file_.locked; }));
  EXPECT_EQ(file_.content, "a");
  file_.taken = Code::kIo;
  waiter.join();
}

}  // namespace
}  // namespace curvefs::client
