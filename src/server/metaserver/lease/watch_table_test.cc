#include "server/metaserver/lease/watch_table.h"

#include <gtest/gtest.h>

namespace curvefs::metaserver {
namespace {

constexpr uint64_t kWriter = 1, kReader = 2;
constexpr InodeRef kDirectory{FsId(1), InodeId(2)}, kWatched{FsId(1), InodeId(3)};

class WatchTableTest : public testing::Test {
 protected:
  WatchTableTest() {
    for (const uint64_t session : {kWriter, kReader}) {
      table_.Watch(session, {kWatched, version_, 0, kDirectory.inode},
                   [this, session](uint64_t number, const auto&) { notices_.emplace_back(session, number); });
    }
  }
  // Returns whether the writer has to wait.
  bool Commit(uint64_t versions = 1) {
    table_.NoteCommitted(kWriter, {kWatched, version_ += versions, 0, kDirectory.inode}, SteadyTime());
    if (table_.HasNotices(kWriter)) table_.AfterNotices(kWriter, [this] { ++replies_; });
    return table_.HasNotices(kWriter);
  }

  WatchTable table_;
  uint64_t version_ = 7;
  int replies_ = 0;
  std::vector<std::pair<uint64_t, uint64_t>> notices_;
};

TEST_F(WatchTableTest, WriterWaitsForTheOtherWatchersOfNewData) {
  EXPECT_FALSE(Commit(/*versions=*/0));
  EXPECT_TRUE(Commit());
  ASSERT_EQ(notices_.size(), 1u);
  EXPECT_EQ(notices_[0].first, kReader);
  EXPECT_FALSE(table_.HasNotices(kReader));
  table_.Acknowledge(kWriter, notices_[0].second);
  EXPECT_EQ(replies_, 0) << "one session must not acknowledge for another";
  table_.Acknowledge(kReader, notices_[0].second);
  EXPECT_EQ(replies_, 1);
}

TEST_F(WatchTableTest, SilentWatcherDelaysOnlyOneCommit) {
  ASSERT_TRUE(Commit());
  table_.Tick(SteadyTime() + WatchTable::kMaxWait);
  EXPECT_EQ(replies_, 1);
  EXPECT_FALSE(Commit());
  ASSERT_EQ(notices_.size(), 2u);
  table_.Acknowledge(kReader, notices_[1].second);
  EXPECT_TRUE(Commit());
  table_.Clear();
  EXPECT_EQ(replies_, 2);
}

TEST_F(WatchTableTest, WatchEndsWithTheCloseOrTheSession) {
  EXPECT_EQ(table_.WatchedByOthers(kDirectory, kWriter), std::vector{kWatched.inode});
  table_.Unwatch(kReader, kWatched);
  EXPECT_FALSE(Commit());
  EXPECT_TRUE(table_.WatchedByOthers(kDirectory, kWriter).empty());
  EXPECT_EQ(table_.WatchedByOthers(kWatched, kReader), std::vector{kWatched.inode});
  table_.RemoveSession(kWriter);
  EXPECT_TRUE(table_.WatchedByOthers(kWatched, kReader).empty());
}

}  // namespace
}  // namespace curvefs::metaserver
