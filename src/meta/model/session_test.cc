#include "meta/model/session.h"

#include <gtest/gtest.h>

#include "common/base/disk.h"
#include "meta/kv/store.h"
#include "meta/model/keys.h"
#include "records.pb.h"

namespace curvefs::meta {
namespace {

class SessionRecords : public testing::Test {
 protected:
  template <typename F>
  auto Do(F f) {
    Txn txn(*store_, fs_, Timestamp{now_});
    auto r = f(txn);
    if (bool(r)) {
      EXPECT_TRUE(store_->Apply(txn.ToBatch().value().encoded(), ++seq_).ok());
    }
    return r;
  }
  size_t Records(KeyKind kind) {
    size_t n = 0;
    const std::string begin = KindPrefix(FsId(0), PartitionId(0), kind);
    EXPECT_TRUE(store_
                    ->Scan(begin, kv::PrefixEnd(begin),
                           [&](std::string_view, std::string_view) {
                             ++n;
                             return true;
                           })
                    .ok());
    return n;
  }

  std::unique_ptr<kv::KVStore> store_ = kv::MakeMemoryStore(Disk::Posix(), "");
  FsContext fs_;
  int64_t now_ = 77;
  Seq seq_ = 0;
};

TEST_F(SessionRecords, CodecsMatchProtobuf) {
  std::string bytes = EncodeSession({.owner = "me", .opened = {-5}, .acknowledged = 7, .last = 9});
  SessionRecord session;
  ASSERT_TRUE(session.ParseFromString(bytes));
  EXPECT_EQ(session.owner(), "me");
  EXPECT_EQ(static_cast<int64_t>(session.opened_ns()), -5);
  EXPECT_EQ(session.acknowledged(), 7u);
  EXPECT_EQ(session.last(), 9u);
  EXPECT_EQ(EncodeSession(*DecodeSession(session.SerializeAsString())), bytes);

  bytes = EncodeReplyCacheEntry({.status = {Code::kExists, "there"}, .reply = "r", .acknowledged = 3});
  ReplyCacheRecord entry;
  ASSERT_TRUE(entry.ParseFromString(bytes));
  EXPECT_EQ(entry.code(), static_cast<uint32_t>(Code::kExists));
  EXPECT_EQ(entry.message(), "there");
  EXPECT_EQ(entry.reply(), "r");
  EXPECT_EQ(entry.acknowledged(), 3u);
  EXPECT_EQ(EncodeReplyCacheEntry(*DecodeReplyCacheEntry(entry.SerializeAsString())), bytes);

  for (std::string cut = bytes; !cut.empty(); cut.pop_back()) (void)DecodeReplyCacheEntry(cut);
  EXPECT_EQ(DecodeReplyCacheEntry("\x0a\xff").error().code(), Code::kCorrupt);
  EXPECT_EQ(DecodeSession("\x0a\xff").error().code(), Code::kCorrupt);
}

TEST_F(SessionRecords, KeysBelongToFileSystemZero) {
  ParsedKey parsed;
  ASSERT_TRUE(ParseKey(SessionKey(5), &parsed));
  EXPECT_EQ(parsed.fs, FsId(0));
  EXPECT_EQ(parsed.kind, KeyKind::kSession);
  EXPECT_EQ(parsed.session, 5u);
  ASSERT_TRUE(ParseKey(ReplyCacheKey(5, 6), &parsed));
  EXPECT_EQ(parsed.kind, KeyKind::kReplyCache);
  EXPECT_EQ(parsed.session, 5u);
  EXPECT_EQ(parsed.sequence, 6u);
  EXPECT_LT(ReplyCacheKey(5, 255), ReplyCacheKey(5, 256));
}

TEST_F(SessionRecords, EndDeletesDelegationsAndAccountsOfThatSession) {
  for (const uint64_t session : {1, 2}) {
    ASSERT_EQ(*Do([](Txn& txn) { return OpenSession(txn, "a"); }), session);
    ASSERT_TRUE(Do([&](Txn& txn) -> Status {
      for (const FsId fs : {FsId(1), FsId(2)}) {
        txn.Set(DelegationKey(session, fs, InodeId(session)), {});
        txn.Set(AccountKey(session, fs, PartitionId(0)), {});
      }
      return {};
    }));
  }
  for (const uint64_t session : {1, 2}) {
    ASSERT_TRUE(Do([&](Txn& txn) { return EndSession(txn, session); }));
    EXPECT_EQ(Records(KeyKind::kDelegation), session == 1 ? 2u : 0u);
    EXPECT_EQ(Records(KeyKind::kAccount), session == 1 ? 2u : 0u);
  }
}

TEST_F(SessionRecords, OpenAcknowledgeAndEndUpdateTheRecords) {
  EXPECT_EQ(*Do([](Txn& txn) { return OpenSession(txn, "a"); }), 1u);
  EXPECT_EQ(*Do([](Txn& txn) { return OpenSession(txn, "b"); }), 2u);
  ASSERT_TRUE(Do([](Txn& txn) -> Status {
    for (uint64_t i = 1; i <= 5; ++i) txn.Set(ReplyCacheKey(1, i), EncodeReplyCacheEntry({.reply = "x"}));
    txn.Set(ReplyCacheKey(2, 1), EncodeReplyCacheEntry({.reply = "y"}));
    return {};
  }));
  ASSERT_TRUE(Do([](Txn& txn) { return Acknowledge(txn, 1, 4); }));
  EXPECT_EQ(Records(KeyKind::kReplyCache), 3u);
  ASSERT_TRUE(Do([](Txn& txn) { return EndSession(txn, 1); }));
  EXPECT_EQ(Records(KeyKind::kReplyCache), 1u);
  EXPECT_EQ(Do([](Txn& txn) { return EndSession(txn, 1); }).code(), Code::kFenced);
  EXPECT_EQ(Do([](Txn& txn) { return EndSession(txn, 0); }).code(), Code::kFenced)
      << "the counter is not a session";
  EXPECT_EQ(Do([](Txn& txn) { return Acknowledge(txn, 1, 9); }).code(), Code::kFenced);
  EXPECT_EQ(*Do([](Txn& txn) { return OpenSession(txn, "c"); }), 3u) << "ids are never reused";
  EXPECT_EQ(*Do([](Txn& txn) { return OpenSession(txn, "d", uint64_t{5} << 32); }), (uint64_t{5} << 32) + 4);
  EXPECT_EQ(Do([](Txn& txn) { return OpenSession(txn, "e", uint64_t{0} - 2); }).error().code(),
            Code::kUnavailable)
      << "the id would be 3, which is in use";
  EXPECT_EQ(
      Do([](Txn& txn) { return OpenSession(txn, std::string(kMaxSessionOwner + 1, 'x')); }).error().code(),
      Code::kInvalid);
}

}  // namespace
}  // namespace curvefs::meta
