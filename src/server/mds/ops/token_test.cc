// Tests mount tokens, the access rules that metaservers receive, revocation, and stored S3 credentials.
#include "common/net/token.h"

#include <gtest/gtest.h>

#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

class TokenTest : public testing::Test {
 protected:
  TokenTest() {
    context_.now_s = [this] { return now_; };
    proto::FsInfo fs;
    fs.set_fs_id(7);
    fs.mutable_s3()->set_bucket("bucket");
    fs.set_fs_name("home");
    fs.set_state(proto::FS_INITED);
    StateTxn txn(state_);
    txn.Put(fs);
    (void)txn.TakeChanges();
  }
  template <typename F>
  Status Mutate(F f) {
    StateTxn txn(state_);
    Status s = f(txn);
    if (s.ok()) (void)txn.TakeChanges();
    return s;
  }
  Result<proto::FsToken> Make(const std::string& token, bool read_only = false, int64_t expires = 0) {
    proto::CreateFsTokenRequest request;
    request.set_fs_name("home");
    request.set_hash(net::TokenHash(token));
    request.set_read_only(read_only);
    request.set_expires_s(expires);
    proto::CreateFsTokenResponse response;
    RETURN_IF_ERROR(Mutate([&](StateTxn& txn) { return CreateFsToken(txn, request, &response); }));
    return response.token();
  }
  Result<proto::MountFsResponse> Mount(const std::string& dir, const std::string& token) {
    proto::MountFsRequest request;
    request.set_fs_name("home");
    request.set_host("host");
    request.set_mount_dir(dir);
    request.set_client_uuid("client");
    request.set_token(token);
    proto::MountFsResponse response;
    RETURN_IF_ERROR(Mutate([&](StateTxn& txn) { return MountFs(txn, context_, request, &response); }));
    return response;
  }
  Status Revoke(uint32_t id) {
    proto::RevokeFsTokenRequest request;
    request.set_fs_name("home");
    request.set_token_id(id);
    return Mutate([&](StateTxn& txn) { return RevokeFsToken(txn, request); });
  }
  // An empty secret removes the credentials.
  Status SetKeys(const std::string& secret, bool read_only = false) {
    proto::SetS3KeysRequest request;
    request.set_fs_name("home");
    request.set_read_only(read_only);
    if (!secret.empty()) {
      request.mutable_keys()->set_access_key("ACCESS");
      request.mutable_keys()->set_secret_key(secret);
    }
    return Mutate([&](StateTxn& txn) { return SetS3Keys(txn, context_, request, nullptr); });
  }
  // The claimant's token is its number as text.
  Code Claim(uint64_t claimant, const std::string& worker, const std::string& obstacle = "") {
    proto::ClaimMaintenanceRequest request;
    request.set_fs_id(7);
    request.set_claimant(claimant);
    request.mutable_status()->set_worker(worker);
    request.mutable_status()->set_obstacle(obstacle);
    request.set_token_hash(net::TokenHash(std::to_string(claimant)));
    proto::ClaimMaintenanceResponse response;
    return Mutate([&](StateTxn& txn) { return ClaimMaintenance(txn, context_, request, &response); }).code();
  }
  std::string Worker() {
    proto::FsInfo fs;
    fs.set_fs_id(7);
    FillStatus(context_, &fs);
    return fs.maintenance().worker();
  }
  proto::AccessRules Rules() {
    proto::AccessRules rules;
    FillAccess(state_, &rules);
    return rules;
  }

  State state_;
  OpContext context_;
  int64_t now_ = 1'000;
};

TEST_F(TokenTest, MaintenanceClaimIsExclusiveUntilItEndsOrExpires) {
  EXPECT_EQ(Claim(1, "one", "checking"), Code::kOk);
  EXPECT_EQ(Worker(), "") << "mounts continue during a tentative claim";
  EXPECT_EQ(Claim(2, "two"), Code::kBusy);
  EXPECT_EQ(Claim(1, "one"), Code::kOk);
  EXPECT_EQ(Claim(2, "", "unreachable"), Code::kBusy);
  EXPECT_EQ(Worker(), "one");
  now_ += 16;
  EXPECT_EQ(Worker(), "");
  EXPECT_EQ(Claim(2, "two"), Code::kOk);
  EXPECT_EQ(Claim(2, "", "unreachable"), Code::kOk);
  EXPECT_EQ(Claim(1, "one"), Code::kOk);
}

TEST_F(TokenTest, NewMaintenanceClaimRevokesTokenOfPreviousOne) {
  ASSERT_TRUE(Make("user").has_value());
  ASSERT_EQ(Claim(1, "one"), Code::kOk);
  EXPECT_TRUE(Mount("/a", "1").has_value());
  now_ += 16;
  ASSERT_EQ(Claim(2, "two"), Code::kOk);
  EXPECT_FALSE(Mount("/b", "1").has_value());
  EXPECT_TRUE(Mount("/c", "2").has_value());
  proto::ListFsTokensRequest request;
  request.set_fs_name("home");
  proto::ListFsTokensResponse listed;
  ASSERT_TRUE(ListFsTokens(state_, request, &listed).ok());
  EXPECT_EQ(listed.token_size(), 1);
}

// Session ids are public, so they must not authorize anything.
TEST_F(TokenTest, RequiresMatchingTokenToActForAMount) {
  for (const char* token : {"all", "other"}) ASSERT_TRUE(Make(token).has_value());
  ASSERT_TRUE(Make("reader", /*read_only=*/true).has_value());
  const auto writer = Mount("/w", "all"), reader = Mount("/r", "reader");
  ASSERT_TRUE(writer && reader);
  const auto umount = [&](uint64_t session, const std::string& token) {
    proto::UmountFsRequest request;
    request.set_fs_name("home");
    request.set_session_id(session);
    request.set_token(token);
    return Mutate([&](StateTxn& txn) { return UmountFs(txn, context_, request); }).code();
  };
  const auto caches = [&](uint64_t session, const std::string& token) {
    proto::SetWritebackCachesRequest request;
    request.set_fs_id(7);
    request.set_session_id(session);
    request.set_token(token);
    return Mutate([&](StateTxn& txn) { return SetWritebackCaches(txn, context_, request); }).code();
  };
  for (const char* token : {"", "reader", "none"}) {
    EXPECT_EQ(umount(writer->session_id(), token), Code::kNotPermitted) << token;
    EXPECT_EQ(caches(writer->session_id(), token), Code::kNotPermitted) << token;
  }
  EXPECT_EQ(caches(writer->session_id(), "all"), Code::kOk);
  EXPECT_EQ(caches(reader->session_id(), "reader"), Code::kNotPermitted) << "a reader has no pending uploads";
  EXPECT_EQ(umount(reader->session_id(), "reader"), Code::kOk);
  EXPECT_EQ(umount(writer->session_id(), "other"), Code::kOk) << "an unrestricted token may end any mount";
}

class WrittenByMounts : public TokenTest {
 protected:
  WrittenByMounts() {
    for (const char* token : {"busy", "other"}) EXPECT_TRUE(Make(token).has_value());
    session_ = Mount("/w", "busy")->session_id();
  }
  // Registers or completes `caches` caches, numbered from `first`.
  Code SetCaches(bool done, int first, int caches, uint64_t round, size_t path = 60) {
    proto::SetWritebackCachesRequest request;
    request.set_fs_id(7);
    request.set_session_id(session_);
    request.set_token("busy");
    for (int i = first; i < first + caches; ++i) {
      proto::WritebackCacheInfo* cache = done ? request.add_done() : request.add_cache();
      cache->set_id(std::to_string(i));
      cache->set_dir(std::string(path, 'd'));
      cache->set_round(round);
    }
    return Mutate([&](StateTxn& txn) { return SetWritebackCaches(txn, context_, request); }).code();
  }

  uint64_t session_ = 0;
};

TEST_F(WrittenByMounts, IsLimitedPerToken) {
  for (int i = 0; i < 100; ++i)
    ASSERT_EQ(SetCaches(false, 0, 60, 1, 4000), Code::kOk) << "an identical request writes nothing";
  uint64_t round = 2;
  while (round < 100 && SetCaches(false, 0, 60, round, 4000) == Code::kOk) ++round;
  EXPECT_EQ(SetCaches(false, 0, 60, round, 4000), Code::kUnavailable);
  EXPECT_EQ(Mount("/x", "busy").error().code(), Code::kUnavailable);
  EXPECT_TRUE(Mount("/o", "other").has_value());
  EXPECT_EQ(SetCaches(true, 0, 60, round), Code::kOk) << "a removal is never rate-limited";
  ++now_;
  EXPECT_EQ(SetCaches(false, 0, 60, round, 4000), Code::kOk);
  EXPECT_EQ(SetCaches(true, 0, 1000, round), Code::kTooBig);
}

TEST_F(WrittenByMounts, ChargesOverheadForEveryRow) {
  uint64_t round = 1;
  while (round < 2000 && SetCaches(false, 0, 64, round, 0) == Code::kOk) ++round;
  EXPECT_LT(round * 64, 70'000u) << "the per-row overhead counts against the 16 MiB burst";
}

TEST_F(WrittenByMounts, AllowsMaximumNumberOfCaches) {
  for (uint64_t round = 1; round <= 3; ++round, ++now_) {
    for (int cache = 0; cache < 1000; ++cache) ASSERT_EQ(SetCaches(false, cache, 1, round), Code::kOk);
    EXPECT_LT(context_.written.begin()->second.bytes, 1 << 19)
        << "less than half of the limit of 1 MiB per second";
  }
  EXPECT_EQ(SetCaches(false, 1000, 1, 1), Code::kTooBig);
}

TEST_F(TokenTest, FirstTokenMakesTokensMandatory) {
  const auto open = Mount("/a", "");
  ASSERT_TRUE(open.has_value());
  EXPECT_EQ(Rules().fs_size(), 0);
  EXPECT_EQ(Make("one").error().code(), Code::kBusy) << "a mount without a token would be cut off";
  ASSERT_TRUE(Mutate([&](StateTxn& txn) { return EndMount(txn, 7, open->session_id()); }).ok());
  const auto one = Make("one");
  ASSERT_TRUE(one.has_value());
  EXPECT_EQ(one->hash(), "") << "the reply must not contain the hash";
  EXPECT_EQ(Make("one")->token_id(), one->token_id()) << "a retry is idempotent";
  EXPECT_EQ(Mount("/a", "").error().code(), Code::kNotPermitted);
  EXPECT_EQ(Mount("/a", "other").error().code(), Code::kNotPermitted);
  ASSERT_TRUE(Mount("/a", "one").has_value());
  EXPECT_TRUE(Make("two").has_value()) << "mounts with a token do not prevent new tokens";
}

TEST_F(TokenTest, ValidatesSubdirectory) {
  auto make = [&](const std::string& subdir) {
    proto::CreateFsTokenRequest request;
    request.set_fs_name("home");
    request.set_hash(net::TokenHash("of " + subdir));
    request.set_subdir(subdir);
    proto::CreateFsTokenResponse response;
    return Mutate([&](StateTxn& txn) { return CreateFsToken(txn, request, &response); }).code();
  };
  for (const char* bad : {"a", "/", "/a/", "//a", "/a/../b", "/.", "a/b"})
    EXPECT_EQ(make(bad), Code::kInvalid) << bad;
  EXPECT_EQ(make("/a/b.c"), Code::kOk);
  EXPECT_EQ(Mount("/m", "of /a/b.c")->subdir(), "/a/b.c");
}

TEST_F(TokenTest, EnforcesReadOnlyExpiryAndRevocation) {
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
  EXPECT_EQ(state_.All<proto::Mountpoint>().size(), 2u) << "revocation removes the token's mount";
  EXPECT_EQ(Revoke(writer->token_id()).code(), Code::kOk) << "repeated to confirm the revocation";
  EXPECT_EQ(Revoke(writer->token_id() + 1).code(), Code::kNotFound);
  EXPECT_EQ(Make("writer").error().code(), Code::kNotPermitted);
  EXPECT_EQ(Mount("/w", "writer").error().code(), Code::kNotPermitted);
  ASSERT_TRUE(Revoke(reader->token_id()).ok());
  ASSERT_TRUE(Revoke(brief->token_id()).ok());
  EXPECT_EQ(Mount("/w", "").error().code(), Code::kNotPermitted) << "tokens stay mandatory";
  EXPECT_EQ(Rules().fs_size(), 1) << "metaservers must still reject all clients";
  for (const auto& [key, value] : state_.Dump())
    EXPECT_EQ(value.find("writer"), std::string::npos) << key << " contains the token in plain text";
}

TEST_F(TokenTest, EncryptsS3CredentialsAndSendsThemToMounts) {
  EXPECT_EQ(SetKeys("to write").code(), Code::kNotSupported);
  context_.master_key = MasterKey::From(std::string(32, 'k')).value();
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
  // A client with its own credentials can still mount.
  context_.master_key = MasterKey::From(std::string(32, 'x')).value();
  EXPECT_TRUE(Mount("/w", "all").value().no_s3_keys_reason().contains("--master-key-file differs"));
}

TEST(MasterKey, RejectsDamagedSecretAndWrongOwner) {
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

TEST_F(TokenTest, TokenIsConfinedUnlessTheClientIsTrusted) {
  proto::CreateFsTokenRequest request;
  request.set_fs_name("home");
  request.set_hash(net::TokenHash("part"));
  request.set_subdir("/a");
  proto::CreateFsTokenResponse created;
  const auto make = [&] {
    return Mutate([&](StateTxn& txn) { return CreateFsToken(txn, request, &created); }).code();
  };
  ASSERT_EQ(make(), Code::kOk);
  EXPECT_EQ(Rules().fs(0).token(0).subdir(), "/a");
  EXPECT_TRUE(Mount("/m", "part").value().confined());

  ASSERT_TRUE(Revoke(created.token().token_id()).ok());
  request.set_hash(net::TokenHash("another part"));
  request.set_trust_client(true);
  ASSERT_EQ(make(), Code::kOk);
  EXPECT_EQ(Rules().fs(0).token(0).subdir(), "");
}

}  // namespace
}  // namespace curvefs::mds
