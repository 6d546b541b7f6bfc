#include "server/metaserver/session/session_table.h"

#include <gtest/gtest.h>

#include "common/base/limits.h"
#include "meta/kv/store.h"
#include "meta/model/keys.h"
#include "meta/model/session.h"
#include "test/support/sim_disk.h"

namespace curvefs::metaserver {
namespace {

using Verdict = SessionTable::Verdict;

class Sessions : public testing::Test {
 protected:
  Sessions() { table_.Add(1, "me", Now()); }
  SteadyTime Now() const { return SteadyTime(now_); }
  Verdict Admit(RequestId id) {
    SessionTable::Done done = [this](const Result<std::string>&) { ++replies_; };
    return table_.Admit(id, Now(), &done, &rejection_);
  }
  std::vector<uint64_t> BeginRequest(RequestId id, size_t bytes = 10) {
    return table_.BeginRequest(id, bytes, &acknowledged_);
  }
  // Admits, begins and commits a request, as SessionManager does.
  void DoAll(RequestId id, size_t bytes = 10) {
    ASSERT_EQ(Admit(id), Verdict::kNew);
    BeginRequest(id, bytes);
    table_.CommitRequest(id, acknowledged_);
  }

  SessionTable table_;
  Duration now_{};
  Status rejection_;
  uint64_t acknowledged_ = 0;
  int replies_ = 0;
};

TEST_F(Sessions, AdmitClassifiesRequests) {
  const RequestId first{1, 1, 1};
  EXPECT_EQ(Admit(first), Verdict::kNew);
  BeginRequest(first);
  EXPECT_EQ(Admit(first), Verdict::kJoined);
  EXPECT_EQ(table_.CommitRequest(first, 1).size(), 1u);
  EXPECT_EQ(Admit(first), Verdict::kCached);
  DoAll({1, 2, 2});
  EXPECT_EQ(Admit(first), Verdict::kRejected);
  EXPECT_EQ(rejection_.code(), Code::kInvalid);
  EXPECT_EQ(Admit({2, 1, 1}), Verdict::kUnknownSession);
  for (RequestId bad : {RequestId{1, 0, 0}, RequestId{1, 3, 4}, RequestId{1, ~uint64_t{0}, 0}}) {
    EXPECT_EQ(Admit(bad), Verdict::kRejected);
    EXPECT_EQ(rejection_.code(), Code::kInvalid);
  }
}

TEST_F(Sessions, AbortedRequestIsNewAgain) {
  const RequestId id{1, 1, 0};
  EXPECT_EQ(Admit(id), Verdict::kNew);
  BeginRequest(id);
  EXPECT_EQ(Admit(id), Verdict::kJoined);
  EXPECT_EQ(table_.AbortRequest(id).size(), 1u);
  EXPECT_EQ(Admit(id), Verdict::kNew);
  EXPECT_EQ(table_.List(Now())[0].bytes, 0u);
}

TEST_F(Sessions, AcknowledgedRepliesAreTrimmedOnceUnlessTheBatchFails) {
  for (uint64_t i = 1; i <= 3; ++i) DoAll({1, i, 1});
  ASSERT_EQ(Admit({1, 4, 3}), Verdict::kNew);
  EXPECT_EQ(BeginRequest({1, 4, 3}), (std::vector<uint64_t>{1, 2}));
  ASSERT_EQ(Admit({1, 5, 3}), Verdict::kNew);
  EXPECT_TRUE(BeginRequest({1, 5, 3}).empty()) << "the previous request already deletes them";
  table_.AbortRequest({1, 4, 3});
  table_.AbortRequest({1, 5, 3});
  ASSERT_EQ(Admit({1, 4, 3}), Verdict::kNew);
  EXPECT_EQ(BeginRequest({1, 4, 3}), (std::vector<uint64_t>{1, 2}));
  EXPECT_EQ(acknowledged_, 3u);
  table_.CommitRequest({1, 4, 3}, 3);
  EXPECT_EQ(table_.List(Now())[0].cached_replies, 2u);  // 3 and 4
  EXPECT_TRUE(table_.Trimmable().empty());
  table_.Touch(1, 5, Now());
  ASSERT_EQ(table_.Trimmable().size(), 1u);
  table_.RecordTrimmed(1, 5);
  EXPECT_EQ(table_.List(Now())[0].bytes, 0u);
}

TEST_F(Sessions, FirstUnacknowledgedRequestIsAdmittedWhenCacheIsFull) {
  DoAll({1, 2, 1}, kMaxSessionBytes);
  EXPECT_EQ(Admit({1, 3, 1}), Verdict::kRejected);
  EXPECT_EQ(rejection_.code(), Code::kUnavailable);
  EXPECT_EQ(Admit({1, 1, 1}), Verdict::kNew);
  DoAll({1, 3, 3});  // Trims the large reply.
  EXPECT_EQ(Admit({1, 3 + kMaxUnacknowledgedRequests, 3}), Verdict::kRejected);
  EXPECT_EQ(rejection_.code(), Code::kUnavailable);
  EXPECT_EQ(Admit({1, 2 + kMaxUnacknowledgedRequests, 3}), Verdict::kNew);
}

TEST_F(Sessions, IdleSessionExpiresAndIsRemoved) {
  table_.Add(2, "you", Now());
  now_ += std::chrono::seconds(20);
  EXPECT_TRUE(table_.Touch(1, 0, Now()));
  now_ += std::chrono::seconds(20);
  EXPECT_EQ(table_.Expired(Now(), std::chrono::seconds(30)), std::vector<uint64_t>{2});
  table_.SetEnding(2, true);
  EXPECT_TRUE(table_.Expired(Now(), std::chrono::seconds(30)).empty())
      << "an ending session is not reported again";
  EXPECT_EQ(Admit({2, 1, 0}), Verdict::kRejected);
  EXPECT_EQ(rejection_.code(), Code::kUnavailable);
  table_.Remove(2);
  EXPECT_EQ(Admit({2, 1, 0}), Verdict::kUnknownSession);
  EXPECT_FALSE(table_.Touch(2, 0, Now()));
}

TEST_F(Sessions, ServerStallDoesNotExpireSessions) {
  constexpr Duration kTimeout = std::chrono::seconds(30);
  now_ += std::chrono::seconds(40);
  EXPECT_EQ(table_.Expired(Now(), kTimeout).size(), 1u);
  table_.ExtendDeadlines(std::chrono::seconds(35), Now());
  EXPECT_TRUE(table_.Expired(Now(), kTimeout).empty());
  table_.ExtendDeadlines(std::chrono::hours(1), Now());
  now_ += kTimeout + std::chrono::seconds(1);
  EXPECT_EQ(table_.Expired(Now(), kTimeout).size(), 1u) << "a deadline is never extended past a full timeout";
}

TEST_F(Sessions, FilesAreClosedWhenSessionEnds) {
  table_.Add(2, "you", Now());
  const OpenFile a{FsId(1), InodeId(5)}, b{FsId(2), InodeId(5)};
  EXPECT_TRUE(table_.RecordOpen(1, a, 1).ok());
  EXPECT_TRUE(table_.RecordOpen(1, a, 3).ok());
  EXPECT_TRUE(table_.RecordOpen(2, a, 1).ok());
  EXPECT_TRUE(table_.RecordOpen(2, b, 2).ok());
  EXPECT_EQ(table_.RecordOpen(3, b, 1).code(), Code::kFenced);
  EXPECT_EQ(table_.RecordClose(3, b, 1).code(), Code::kFenced);
  EXPECT_TRUE(table_.RecordClose(1, a, 2).ok()) << "a stale close is ignored";
  table_.Remove(2);
  EXPECT_TRUE(table_.IsOpen(a));
  EXPECT_FALSE(table_.IsOpen(b));
  EXPECT_TRUE(table_.RecordClose(1, a, 4).ok());
  EXPECT_TRUE(table_.RecordClose(1, a, 4).ok());
  EXPECT_FALSE(table_.IsOpen(a));
}

// The acknowledged sequence number is recovered from the cache entries that remain.
TEST_F(Sessions, LoadRebuildsTableFromRecords) {
  test::SimDisk disk;
  auto store = kv::MakeMemoryStore(disk, "/");
  meta::FsContext fs;
  meta::Txn txn(*store, fs, {});
  ASSERT_EQ(*meta::OpenSession(txn, "me"), 1u);
  txn.Set(meta::ReplyCacheKey(1, 5), meta::EncodeReplyCacheEntry({.reply = "five", .acknowledged = 4}));
  txn.Set(meta::ReplyCacheKey(1, 6), meta::EncodeReplyCacheEntry({.reply = "six", .acknowledged = 3}));
  ASSERT_TRUE(store->Apply(txn.ToBatch().value().encoded(), 1).ok());
  ASSERT_TRUE(table_.Load(*store, Now()).ok());
  EXPECT_EQ(table_.size(), 1u);
  EXPECT_EQ(Admit({1, 3, 3}), Verdict::kRejected);
  EXPECT_EQ(Admit({1, 4, 3}), Verdict::kNew);
  EXPECT_EQ(Admit({1, 5, 3}), Verdict::kCached);

  kv::WriteBatch lost;
  lost.Set(meta::ReplyCacheKey(2, 1), meta::EncodeReplyCacheEntry({}));
  ASSERT_TRUE(store->Apply(lost.encoded(), 2).ok());
  EXPECT_EQ(table_.Load(*store, Now()).code(), Code::kCorrupt);
}

}  // namespace
}  // namespace curvefs::metaserver
