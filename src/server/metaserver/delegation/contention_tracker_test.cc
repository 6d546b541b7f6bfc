#include "server/metaserver/delegation/contention_tracker.h"

#include <gtest/gtest.h>

namespace curvefs::metaserver {
namespace {

class Contention : public testing::Test {
 protected:
  static constexpr InodeRef kInode{FsId(1), InodeId(2)};
  static SteadyTime At(int ms) { return SteadyTime(std::chrono::milliseconds(ms)); }
  // Also checks that pruning does not change the result.
  bool IsContended(uint64_t session, int now) {
    const bool contended = tracker_.IsContended(kInode, session, At(now));
    tracker_.Prune(At(now));
    EXPECT_EQ(tracker_.IsContended(kInode, session, At(now)), contended);
    return contended;
  }

  ContentionTracker tracker_;
};

TEST_F(Contention, UseAffectsOnlyOtherSessionsAndThatInode) {
  EXPECT_FALSE(IsContended(1, 0));
  tracker_.NoteUse(kInode, 1, At(0));
  EXPECT_FALSE(tracker_.IsContended({FsId(2), kInode.inode}, 2, At(0)));
  EXPECT_FALSE(IsContended(1, 0));
  EXPECT_TRUE(IsContended(2, 499));
  EXPECT_FALSE(IsContended(2, 500));
}

TEST_F(Contention, OwnUseNeitherHidesNorExtendsUseByOthers) {
  tracker_.NoteUse(kInode, 1, At(0));
  for (const int now : {100, 200, 300}) tracker_.NoteUse(kInode, 2, At(now));
  EXPECT_TRUE(IsContended(2, 499));
  EXPECT_FALSE(IsContended(2, 500));
  EXPECT_TRUE(IsContended(1, 799));
}

TEST_F(Contention, BackoffDoublesWhileRecallsRepeat) {
  int now = 0;
  const auto expect_backoff = [&](int seconds) {
    tracker_.NoteRecall(kInode, At(now));
    now += seconds * 1'000;
    EXPECT_TRUE(IsContended(1, now - 1)) << seconds;
    EXPECT_FALSE(IsContended(1, now)) << seconds;
  };
  for (const int seconds : {1, 2, 4, 8, 16, 32, 32}) expect_backoff(seconds);
  now += 3'000;
  expect_backoff(1);
}

TEST_F(Contention, ClearForgetsUsesAndRecalls) {
  tracker_.NoteUse(kInode, 1, At(0));
  tracker_.NoteRecall(kInode, At(0));
  tracker_.Clear();
  EXPECT_FALSE(IsContended(2, 0));
}

TEST_F(Contention, AnotherSessionMayTakeOverOnceWhileFormerHolderIsIdle) {
  tracker_.NoteUse(kInode, 1, At(0));
  tracker_.NoteRecall(kInode, At(10));
  tracker_.NoteReturn(kInode, 1, At(11));
  tracker_.NoteUse(kInode, 2, At(11));
  EXPECT_FALSE(IsContended(2, 20));
  EXPECT_TRUE(IsContended(1, 20));
  EXPECT_TRUE(IsContended(3, 20));
  tracker_.NoteUse({kInode.fs, InodeId(9)}, 1, At(21));
  EXPECT_TRUE(IsContended(2, 22));
  tracker_.NoteRecall(kInode, At(1'100));
  tracker_.NoteReturn(kInode, 2, At(1'101));
  EXPECT_TRUE(IsContended(1, 1'102));
}

TEST_F(Contention, DirectoryIsSharedOnlyWhileWritersTakeTurns) {
  for (const uint64_t session : {1u, 1u, 1u, 1u, 2u, 1u})
    EXPECT_FALSE(tracker_.NoteWriter(kInode, session, At(0)));
  EXPECT_TRUE(tracker_.NoteWriter(kInode, 2, At(100)));
  EXPECT_TRUE(tracker_.NoteWriter(kInode, 2, At(599)));
  EXPECT_FALSE(tracker_.NoteWriter(kInode, 2, At(600)));
}

}  // namespace
}  // namespace curvefs::metaserver
