#include "client/vfs/appender.h"

#include <gtest/gtest.h>

#include <thread>
#include <utility>

#include "client/vfs/node_fixture_test.h"
#include "common/base/limits.h"
#include "test/support/eventually.h"

namespace curvefs::vfs {
namespace {

constexpr InodeId kFile{7}, kLockedElsewhere{8};  // Another mount holds the append lock of the second file.
constexpr InodeId kUnreachable = MakeInodeId(PartitionId(1), 7);  // Its copyset does not respond.

struct FakeFile : Appender::Target {
  Status LockEnd(InodeId inode, bool lock) override {
    if (inode == kLockedElsewhere) return asked_for_taken = true, taken.load();
    if (inode == kFile) locked = lock;
    return lock ? Code::kOk : unlocking;
  }
  Status StoreAtEnd(Node& node, const BufferSlice& bytes, uint64_t, bool) override {
    if (node.id == kUnreachable) return unreachable = true, unreachable.wait(true), Code::kOk;
    EXPECT_TRUE(locked);
    ++attempts;
    if (failure == Code::kOk) content += bytes.view();
    return std::exchange(failure, Code::kOk);
  }

  std::atomic<bool> locked = false, asked_for_taken = false, unreachable = false;
  std::atomic<Code> taken = Code::kWouldBlock;
  std::string content;
  int attempts = 0;
  Code failure = Code::kOk, unlocking = Code::kOk;
};

class AppenderTest : public NodeFixture {
 protected:
  Code Append(std::string_view bytes, bool gather = true) {
    return appender_.Append(*nodes_->Activate(kFile), 0, BufferSlice::CopyOf(bytes), gather).code();
  }
  Status Gather(Appender& appender, InodeId inode, std::string_view bytes) {
    return appender.Append(*nodes_->Activate(inode), 0, BufferSlice::CopyOf(bytes), true);
  }

  FakeFile file_;
  Appender appender_{file_, *nodes_, std::chrono::hours(1)};
};

TEST_F(AppenderTest, GathersUnderLockUntilStored) {
  for (const char* line : {"a", "b", "c"}) ASSERT_EQ(Append(line), Code::kOk);
  EXPECT_TRUE(file_.locked && file_.content.empty());
  ASSERT_TRUE(appender_.Store(*nodes_->Activate(kFile)).ok());
  EXPECT_EQ(file_.content, "abc");
  EXPECT_EQ(file_.attempts, 1);
  EXPECT_FALSE(file_.locked || appender_.any());
}

TEST_F(AppenderTest, PreservesOrderAndSizeLimit) {
  const std::string large(kStagedInlineMax / 2, '-');
  for (const std::string& bytes : {std::string("a"), large, large}) ASSERT_EQ(Append(bytes), Code::kOk);
  EXPECT_TRUE(file_.content == "a" + large);
  ASSERT_EQ(Append("z", /*gather=*/false), Code::kOk);
  EXPECT_TRUE(file_.content == "a" + large + large + "z");
}

TEST_F(AppenderTest, RetriesWhenLengthChanges) {
  ASSERT_EQ(Append("ours"), Code::kOk);
  file_.content = "theirs ";
  file_.failure = Code::kBusy;
  ASSERT_TRUE(appender_.StoreAll().ok());
  EXPECT_EQ(file_.content, "theirs ours");
}

TEST_F(AppenderTest, NextAppendReportsDroppedAppends) {
  for (const Code why : {Code::kQuotaExceeded, Code::kIo}) {
    ASSERT_EQ(Append("lost"), Code::kOk);
    file_.failure = why;
    EXPECT_TRUE(appender_.Store(*nodes_->Activate(kFile)).ok()) << "a reader does not get the writer's error";
    EXPECT_FALSE(file_.locked || appender_.any());
    EXPECT_EQ(Append("not taken"), why);
    EXPECT_EQ(Append("a", /*gather=*/false), Code::kOk);
  }
  EXPECT_EQ(file_.content, "aa");
}

TEST_F(AppenderTest, SucceedsWhenOnlyUnlockFails) {
  file_.unlocking = Code::kTimedOut;
  ASSERT_EQ(Append("a"), Code::kOk);
  ASSERT_EQ(Append("b", /*gather=*/false), Code::kOk);
  EXPECT_EQ(file_.content, "ab");
}

TEST_F(AppenderTest, UnreachableCopysetDoesNotDelayOtherUnlocks) {
  Appender soon(file_, *nodes_, std::chrono::milliseconds(1));
  EXPECT_TRUE(Gather(soon, kUnreachable, "b").ok());
  EXPECT_TRUE(test::Eventually([&] { return file_.unreachable.load(); }));
  EXPECT_TRUE(Gather(soon, kFile, "a").ok());
  EXPECT_TRUE(test::Eventually([&] { return !file_.locked; }));
  file_.unreachable = false;
  file_.unreachable.notify_all();
}

TEST_F(AppenderTest, ReleasesLockWhileWaitingForAnother) {
  Appender soon(file_, *nodes_, std::chrono::milliseconds(1));
  std::thread waiter([&] { EXPECT_EQ(Gather(soon, kLockedElsewhere, "b").code(), Code::kIo); });
  EXPECT_TRUE(test::Eventually([&] { return file_.asked_for_taken.load(); }));
  EXPECT_TRUE(Gather(soon, kFile, "a").ok());
  EXPECT_TRUE(test::Eventually([&] { return !file_.locked; }));
  EXPECT_EQ(file_.content, "a");
  file_.taken = Code::kIo;
  waiter.join();
}

}  // namespace
}  // namespace curvefs::vfs
