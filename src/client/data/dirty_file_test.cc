#include "client/data/dirty_file.h"

#include <gtest/gtest.h>

namespace curvefs::data {
namespace {

class DirtyFileTest : public testing::Test {
 protected:
  static constexpr InodeId kInode{7};

  void Write(int64_t time_ns, uint64_t version = 0) {
    const BufferSlice data = BufferSlice::CopyOf("data");
    const MutexLock lock(file_.mu);
    ASSERT_TRUE(budget_.TryAcquire(file_.dirty.Cost(0, data)));
    file_.Insert(0, data, {.time = Timestamp{time_ns}, .version = version});
  }
  meta::AppendRequest BeginCommit() {
    meta::AppendRequest request;
    EXPECT_TRUE(file_.BeginCommit(&request));
    return request;
  }
  void EndCommit(const meta::AppendRequest& sent, uint64_t version = 1) {
    const meta::AppendReply committed{.inode = {.version = version}};
    file_.EndCommit(sent, &committed);
  }
  static meta::SetAttrOp Times(int64_t ns) {
    return {.inode = kInode, .atime = Timestamp{ns}, .mtime = Timestamp{ns}};
  }

  Budget budget_{1 << 20};
  DirtyFile file_{kInode, budget_};
};

TEST_F(DirtyFileTest, WritesGetDistinctTimesUnlessTheClockWasSetBack) {
  Write(5'000'000'000);
  Write(5'000'000'000);
  EXPECT_EQ(file_.GetUncommitted().written, Timestamp{5'000'000'001});
  Write(1'000);
  EXPECT_EQ(file_.GetUncommitted().written, Timestamp{1'000});
}

TEST_F(DirtyFileTest, WithdrawnFlushDoesNotMakeAMappedPageOverwriteOtherMounts) {
  static std::atomic<uint64_t> used_bytes = 0;
  const BufferSlice old = BufferSlice::CopyOf("data"), ours = BufferSlice::CopyOf("my..");
  {
    const MutexLock lock(file_.mu);
    ASSERT_TRUE(budget_.TryAcquire(file_.flushing.Cost(0, old)));
    file_.flushing.Insert(0, old);
  }
  file_.Discard();
  const auto origins = std::make_shared<PageOrigins>(/*version=*/1, used_bytes);
  file_.SetOrigins(origins);
  origins->NoteRead({0, PageOrigins::page_bytes()}, {BufferSlice::CopyOf("....")});
  const MutexLock lock(file_.mu);
  ASSERT_TRUE(budget_.TryAcquire(file_.dirty.Cost(0, ours)));
  file_.Insert(0, ours, {.from_page_cache = true});
  std::string committed = "..go";
  committed.resize(PageOrigins::page_bytes());
  EXPECT_EQ(origins->Merge(0, "my..", committed), "mygo");
}

TEST_F(DirtyFileTest, CommitClearsOnlyWhatItHasSent) {
  Write(100);
  ASSERT_TRUE(file_.SetAttributes(Times(1)));
  const meta::AppendRequest first = BeginCommit();
  EXPECT_EQ(first.written, Timestamp{100});
  EXPECT_EQ(first.attributes, Times(1));
  Write(200);
  ASSERT_TRUE(file_.SetAttributes(Times(2)));
  EndCommit(first);
  file_.EndCommit(BeginCommit(), /*committed=*/nullptr);
  EXPECT_EQ(file_.GetUncommitted().written, Timestamp{200});
  EXPECT_EQ(file_.GetUncommitted().attributes, Times(2));
  EndCommit(BeginCommit());
  EXPECT_FALSE(file_.GetUncommitted().written);
  EXPECT_FALSE(file_.GetUncommitted().attributes);
}

TEST_F(DirtyFileTest, LaterWriteOverridesOnlyTheDeferredMtime) {
  EXPECT_FALSE(file_.SetAttributes(Times(1)));  // There is no data to accompany.
  Write(100);
  ASSERT_TRUE(file_.SetAttributes(Times(1)));
  Write(200);
  EXPECT_EQ(file_.GetUncommitted().attributes, (meta::SetAttrOp{.inode = kInode, .atime = Timestamp{1}}));
}

TEST_F(DirtyFileTest, FailedWriteIsRefusedOnlyAfterAnotherClientsCommit) {
  Write(100, /*version=*/3);
  file_.RequireUnchanged();
  const meta::AppendRequest own = BeginCommit();
  EXPECT_EQ(own.version, 3u);
  EndCommit(own, /*version=*/4);
  file_.CheckUnchanged(4);
  EXPECT_EQ(file_.refusal(), Code::kOk);
  file_.CheckUnchanged(5);
  EXPECT_EQ(file_.refusal(), Code::kStale);
  EXPECT_EQ(file_.GetUncommitted().end, 0u);
  EXPECT_EQ(budget_.used(), 0u);
}

}  // namespace
}  // namespace curvefs::data
