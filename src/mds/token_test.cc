// Tokens of file systems: who may mount, what metaservers are told, and what is left when one is revoked.
#include "net/token.h"

#include <gtest/gtest.h>

#include "mds/ops/operations.h"

namespace curvefs::mds {
namespace {

class TokenTest : public testing::Test {
 protected:
  TokenTest() {
    volatile_.now_s = [this] { return now_; };
    proto::FsInfo fs;
    fs.set_fs_id(7);
    fs.mutable_s3()->set_bucket("bucket");
    fs.set_fs_name("home");
    fs.set_state(proto::FS_INITED);
    StateTxn draft(state_);
    draft.Put(fs);
    (void)draft.Take();
  }
  template <typename F>
  Status Change(F f) {
    StateTxn draft(state_);
    Status s = f(draft);
    if (s.ok()) (void)draft.Take();
    return s;
  }
  Result<proto::FsToken> Make(const std::string& token, bool read_only = false, int64_t expires = 0) {
    proto::CreateFsTokenRequest request;
    request.set_fs_name("home");
    request.set_hash(net::TokenHash(token));
    request.set_read_only(read_only);
    request.set_expires_s(expires);
    proto::CreateFsTokenResponse response;
    RETURN_IF_ERROR(Change([&](StateTxn& d) { return CreateFsToken(d, request, &response); }));
    return response.token();
  }
  Result<proto::MountFsResponse> Mount(const std::string& dir, const std::string& token) {
    proto::MountFsRequest request;
    request.set_fs_name("home");
    request.set_host("host");
    request.set_mount_dir(dir);
    request.set_client_uuid("client");
    request.set_data_level(2);
    request.set_token(token);
    proto::MountFsResponse response;
    RETURN_IF_ERROR(Change([&](StateTxn& d) { return MountFs(d, volatile_, request, &response); }));
    return response;
  }
  Status Revoke(uint32_t id) {
    proto::RevokeFsTokenRequest request;
    request.set_fs_name("home");
    request.set_token_id(id);
    return Change([&](StateTxn& d) { return RevokeFsToken(d, request); });
  }
  // Without a secret they are taken away.
  Status SetKeys(const std::string& secret, bool read_only = false) {
    proto::SetS3KeysRequest request;
    request.set_fs_name("home");
    request.set_read_only(read_only);
    if (!secret.empty()) {
      request.mutable_keys()->set_access_key("ACCESS");
      request.mutable_keys()->set_secret_key(secret);
    }
    return Change([&](StateTxn& d) { return SetS3Keys(d, volatile_, request, nullptr); });
  }
  proto::AccessRules Rules() {
    proto::AccessRules rules;
    FillAccess(state_, &rules);
    return rules;
  }

  State state_;
  OpContext volatile_;
  int64_t now_ = 1'000;
};

// Ids of mounts are shown to everybody.
TEST_F(TokenTest, AMountSpeaksForItselfAlone) {
  for (const char* token : {"all", "other"}) ASSERT_TRUE(Make(token).has_value());
  ASSERT_TRUE(Make("reader", /*read_only=*/true).has_value());
  const auto writer = Mount("/w", "all"), reader = Mount("/r", "reader");
  ASSERT_TRUE(writer && reader);
  const auto umount = [&](uint64_t session, const std::string& token) {
    proto::UmountFsRequest request;
    request.set_fs_name("home");
    request.set_session_id(session);
    request.set_token(token);
    return Change([&](StateTxn& d) { return UmountFs(d, volatile_, request); }).code();
  };
  const auto caches = [&](uint64_t session, const std::string& token) {
    proto::SetWaitingCachesRequest request;
    request.set_fs_id(7);
    request.set_session_id(session);
    request.set_token(token);
    return Change([&](StateTxn& d) { return SetWaitingCaches(d, volatile_, request); }).code();
  };
  for (const char* token : {"", "reader", "none"}) {
    EXPECT_EQ(umount(writer->session_id(), token), Code::kNotPermitted) << token;
    EXPECT_EQ(caches(writer->session_id(), token), Code::kNotPermitted) << token;
  }
  EXPECT_EQ(caches(writer->session_id(), "all"), Code::kOk);
  EXPECT_EQ(caches(reader->session_id(), "reader"), Code::kNotPermitted) << "nothing of it waits anywhere";
  EXPECT_EQ(umount(reader->session_id(), "reader"), Code::kOk);
  EXPECT_EQ(umount(writer->session_id(), "other"), Code::kOk) << "of a mount that died at the same place";
}

class WrittenByMounts : public TokenTest {
 protected:
  WrittenByMounts() {
    for (const char* token : {"busy", "other"}) EXPECT_TRUE(Make(token).has_value());
    session_ = Mount("/w", "busy")->session_id();
  }
  // Of caches `first` and those after it.
  Code Say(bool done, int first, int caches, uint64_t round, size_t path = 60) {
    proto::SetWaitingCachesRequest request;
    request.set_fs_id(7);
    request.set_session_id(session_);
    request.set_token("busy");
    for (int i = first; i < first + caches; ++i) {
      proto::WritebackCacheInfo* cache = done ? request.add_done() : request.add_cache();
      cache->set_id(std::to_string(i));
      cache->set_dir(std::string(path, 'd'));
      cache->set_round(round);
    }
    return Change([&](StateTxn& d) { return SetWaitingCaches(d, volatile_, request); }).code();
  }

  uint64_t session_ = 0;
};

TEST_F(WrittenByMounts, IsLimitedForEachToken) {
  for (int i = 0; i < 100; ++i)
    ASSERT_EQ(Say(false, 0, 60, 1, 4000), Code::kOk) << "the same again is nothing";
  uint64_t round = 2;
  while (round < 100 && Say(false, 0, 60, round, 4000) == Code::kOk) ++round;
  EXPECT_EQ(Say(false, 0, 60, round, 4000), Code::kUnavailable);
  EXPECT_EQ(Mount("/x", "busy").error().code(), Code::kUnavailable);
  EXPECT_TRUE(Mount("/o", "other").has_value());
  EXPECT_EQ(Say(true, 0, 60, round), Code::kOk) << "to be done is never refused";
  ++now_;
  EXPECT_EQ(Say(false, 0, 60, round, 4000), Code::kOk);
  EXPECT_EQ(Say(true, 0, 1000, round), Code::kTooBig);
}

TEST_F(WrittenByMounts, EachRowCountsHoweverSmall) {
  uint64_t round = 1;
  while (round < 2000 && Say(false, 0, 64, round, 0) == Code::kOk) ++round;
  EXPECT_LT(round * 64, 70'000u) << "16 MiB, at what etcd keeps of a row";
}

TEST_F(WrittenByMounts, AsManyCachesAsThereMayBeStayBelowTheLimit) {
  for (uint64_t round = 1; round <= 3; ++round, ++now_) {
    for (int cache = 0; cache < 1000; ++cache) ASSERT_EQ(Say(false, cache, 1, round), Code::kOk);
    EXPECT_LT(volatile_.written.begin()->second.bytes, 1 << 19) << "of 1 MiB a second";
  }
  EXPECT_EQ(Say(false, 1000, 1, 1), Code::kTooBig);
}

TEST_F(WrittenByMounts, CachesThatAnOlderMdsHasRecordedCount) {
  const auto fs = [&] { return *state_.Find<proto::FsInfo>(FsKey(7)); };
  proto::FsInfo old = fs();
  for (const char* id : {"0", "1"}) old.add_waiting_cache()->set_id(id);
  old.mutable_waiting_cache(1)->set_round(5);
  ASSERT_TRUE(Change([&](StateTxn& d) { return d.Put(old), Status(); }).ok());
  EXPECT_EQ(Say(false, 0, 2, 4), Code::kOk);
  EXPECT_EQ(CountWaitingCaches(state_, fs()), 2u);
  EXPECT_EQ(FindWaitingCache(state_, fs(), "0")->round(), 4u);
  EXPECT_EQ(FindWaitingCache(state_, fs(), "1")->round(), 5u);
  EXPECT_EQ(Say(true, 0, 2, 5), Code::kOk);
  EXPECT_EQ(CountWaitingCaches(state_, fs()), 0u);
}

TEST_F(TokenTest, TheFirstTokenClosesTheFileSystem) {
  const auto open = Mount("/a", "");
  ASSERT_TRUE(open.has_value());
  EXPECT_EQ(Rules().fs_size(), 0);
  EXPECT_EQ(Make("one").error().code(), Code::kBusy) << "a mount without a token would be cut off";
  ASSERT_TRUE(Change([&](StateTxn& d) { return EndMount(d, 7, open->session_id()); }).ok());
  const auto one = Make("one");
  ASSERT_TRUE(one.has_value());
  EXPECT_EQ(one->hash(), "") << "an answer does not show it";
  EXPECT_EQ(Make("one")->token_id(), one->token_id()) << "asked again";
  EXPECT_EQ(Mount("/a", "").error().code(), Code::kNotPermitted);
  EXPECT_EQ(Mount("/a", "other").error().code(), Code::kNotPermitted);
  ASSERT_TRUE(Mount("/a", "one").has_value());
  EXPECT_TRUE(Make("two").has_value()) << "mounts with a token do not stand in the way";
}

TEST_F(TokenTest, OfADirectory) {
  auto make = [&](const std::string& subdir) {
    proto::CreateFsTokenRequest request;
    request.set_fs_name("home");
    request.set_hash(net::TokenHash("of " + subdir));
    request.set_subdir(subdir);
    proto::CreateFsTokenResponse response;
    return Change([&](StateTxn& d) { return CreateFsToken(d, request, &response); }).code();
  };
  for (const char* bad : {"a", "/", "/a/", "//a", "/a/../b", "/.", "a/b"})
    EXPECT_EQ(make(bad), Code::kInvalid) << bad;
  EXPECT_EQ(make("/a/b.c"), Code::kOk);
  EXPECT_EQ(Mount("/m", "of /a/b.c")->subdir(), "/a/b.c");
}

TEST_F(TokenTest, ReadOnlyExpiredAndRevoked) {
  const auto reader = Make("reader", true), brief = Make("brief", false, 1'060), writer = Make("writer");
  EXPECT_TRUE(Mount("/r", "reader")->read_only());
  EXPECT_FALSE(Mount("/w", "writer")->read_only());
  ASSERT_TRUE(Mount("/b", "brief").has_value());
  now_ = 1'060;
  EXPECT_NE(Mount("/c", "brief").error().message().find("has expired"), std::string::npos);
  const auto rules = Rules();
  ASSERT_EQ(rules.fs_size(), 1);
  EXPECT_EQ(rules.fs(0).fs_id(), 7u);
  ASSERT_EQ(rules.fs(0).token_size(), 3);
  EXPECT_TRUE(rules.fs(0).token(0).read_only());
  EXPECT_EQ(rules.fs(0).token(1).expires_s(), 1'060);
  EXPECT_EQ(rules.fs(0).token(2).hash(), net::TokenHash("writer"));
  EXPECT_EQ(state_.All<proto::Mountpoint>().size(), 3u);
  ASSERT_TRUE(Revoke(writer->token_id()).ok());
  EXPECT_EQ(state_.All<proto::Mountpoint>().size(), 2u) << "its mount is not known any more";
  EXPECT_EQ(Revoke(writer->token_id()).code(), Code::kOk) << "repeated to confirm the revocation";
  EXPECT_EQ(Revoke(writer->token_id() + 1).code(), Code::kNotFound);
  EXPECT_EQ(Make("writer").error().code(), Code::kNotPermitted);
  EXPECT_EQ(Mount("/w", "writer").error().code(), Code::kNotPermitted);
  ASSERT_TRUE(Revoke(reader->token_id()).ok());
  ASSERT_TRUE(Revoke(brief->token_id()).ok());
  EXPECT_EQ(Mount("/w", "").error().code(), Code::kNotPermitted) << "without any token it stays closed";
  EXPECT_EQ(Rules().fs_size(), 1) << "and metaservers let nobody in";
  for (const auto& [key, value] : state_.Dump())
    EXPECT_EQ(value.find("writer"), std::string::npos) << key << " has the token itself";
}

TEST_F(TokenTest, KeysToS3AreSealedAndGoToThoseWhoMayMount) {
  EXPECT_EQ(SetKeys("to write").code(), Code::kNotSupported);
  volatile_.master_key = MasterKey::From(std::string(32, 'k')).value();
  EXPECT_EQ(SetKeys("a\r\nheader: b").code(), Code::kInvalid);
  ASSERT_TRUE(SetKeys("to write").ok() && Make("all") && Make("reader", /*read_only=*/true));
  EXPECT_EQ(Mount("/w", "all").value().s3_keys().secret_key(), "to write");
  EXPECT_FALSE(Mount("/r", "reader").value().has_s3_keys());
  ASSERT_TRUE(SetKeys("to read", /*read_only=*/true).ok());
  EXPECT_EQ(Mount("/r", "reader").value().s3_keys().secret_key(), "to read");

  const proto::FsInfo record = *FindFs(state_, "home");
  for (const char* secret : {"ACCESS", "to write", "to read"})
    EXPECT_FALSE(record.SerializeAsString().contains(secret));
  proto::ListFsInfoResponse list;
  ASSERT_TRUE(ListFsInfo(state_, &list).ok());
  EXPECT_EQ(list.fs(0).s3_keys().sealed() + list.fs(0).s3_read_keys().sealed(), "");

  ASSERT_TRUE(SetKeys("", /*read_only=*/true).ok());
  EXPECT_FALSE(Mount("/r", "reader").value().has_s3_keys());
  // Who has keys of his own still mounts.
  volatile_.master_key = MasterKey::From(std::string(32, 'x')).value();
  EXPECT_TRUE(Mount("/w", "all").value().why_no_s3_keys().contains("another --master-key-file"));
}

TEST(MasterKey, OpensOnlyWhatIsWholeAndForThatOwner) {
  EXPECT_FALSE(MasterKey::From("short").has_value());
  const MasterKey key = MasterKey::From(std::string(64, 'k')).value();
  const std::string sealed = key.Seal("one", "secret").value();
  EXPECT_NE(key.Seal("one", "secret").value(), sealed);
  EXPECT_EQ(MasterKey::From(std::string(64, 'k') + "\n").value().Open("one", sealed).value(), "secret");
  EXPECT_FALSE(key.Open("another", sealed).has_value());
  for (size_t i = 0; i < sealed.size(); ++i) {
    std::string damaged = sealed;
    damaged[i] ^= 1;
    EXPECT_FALSE(key.Open("one", damaged) || key.Open("one", sealed.substr(0, i))) << i;
  }
}

TEST_F(TokenTest, ConfinedTokensAndSeveralPartitionsExcludeOneAnother) {
  proto::CreateFsTokenRequest request;
  request.set_fs_name("home");
  request.set_hash(net::TokenHash("part"));
  request.set_subdir("/a");
  proto::CreateFsTokenResponse made;
  const auto make = [&] {
    return Change([&](StateTxn& d) { return CreateFsToken(d, request, &made); }).code();
  };
  ASSERT_EQ(make(), Code::kOk);
  EXPECT_EQ(Rules().fs(0).token(0).subdir(), "/a");
  EXPECT_TRUE(Mount("/m", "part").value().confined());
  EXPECT_EQ(
      Change([&](StateTxn& d) { return EnsurePartitions(d, volatile_, 7, 2, [](const auto&) {}); }).code(),
      Code::kNotSupported);

  ASSERT_TRUE(Revoke(made.token().token_id()).ok());
  request.set_hash(net::TokenHash("another part"));
  proto::Partition second;
  second.set_fs_id(7);
  second.set_partition_id(1);
  ASSERT_TRUE(Change([&](StateTxn& d) { return d.Put(second), Status(); }).ok());
  EXPECT_EQ(make(), Code::kNotSupported);
  request.set_trust_client(true);
  ASSERT_EQ(make(), Code::kOk);
  EXPECT_EQ(Rules().fs(0).token(0).subdir(), "");
}

}  // namespace
}  // namespace curvefs::mds
