// Mount records and cache records are listed publicly, so only the token may decide who can change them.
#include "common/base/gcm.h"
#include "common/net/token.h"
#include "server/mds/client_methods.h"
#include "server/mds/mds_fixture_test.h"

namespace curvefs::mds {
namespace {

class MountOwnerTest : public testing::Test {
 protected:
  void SetUp() override {
    cluster_.Begin(1);
    cluster_.BuildTopology(3, 1);
    fs_ = cluster_.MakeFs("data")->fs_id();
    ASSERT_TRUE(cluster_.Ready(fs_).ok());
    AddToken("admin", "");
    AddToken("reader", "", /*read_only=*/true);
    AddToken("expired", "", /*read_only=*/false, /*expires_s=*/cluster_.loop_.clock().Wall().sec() + 2);
    for (const char* token : {"ann", "ann renewed"}) AddToken(token, "/ann");
    AddToken("anna", "/anna");
    for (const char* token : {"admin", "expired", "ann", "ann renewed", "anna"})
      ASSERT_EQ(Mount(token, token), Code::kOk);
    cluster_.loop_.Advance(std::chrono::seconds(3));
  }
  void AddToken(const std::string& token, const std::string& subdir, bool read_only = false,
                int64_t expires_s = 0) {
    proto::CreateFsTokenRequest request;
    request.set_fs_name("data");
    request.set_hash(net::TokenHash(token));
    request.set_subdir(subdir);
    request.set_trust_client(token != "tenant");
    request.set_serves_cache(token.starts_with("node"));
    request.set_read_only(read_only);
    request.set_expires_s(expires_s);
    proto::CreateFsTokenResponse response;
    ASSERT_TRUE(
        cluster_.Mutate([&](StateTxn& txn, OpContext&) { return CreateFsToken(txn, request, &response); })
            .ok());
  }
  Code Mount(const std::string& token, const std::string& name) {
    proto::MountFsRequest request;
    request.set_fs_name("data");
    request.set_host("host");
    request.set_mount_dir("/" + name);
    request.set_client_uuid(name);
    request.set_token(token);
    proto::MountFsResponse response;
    const Status s = cluster_.Mutate(
        [&](StateTxn& txn, OpContext& context) { return MountFs(txn, context, request, &response); });
    if (s.ok()) sessions_[token] = response.session_id();
    return s.code();
  }
  void Revoke(const std::string& token) {
    const auto revoke = [&](StateTxn& txn, OpContext&) {
      RevokeToken(txn, *CheckToken(txn.state(), *FindFs(txn.state(), "data"), token, 0).value());
      return Status();
    };
    ASSERT_TRUE(cluster_.Mutate(revoke).ok());
    cluster_.loop_.Advance(std::chrono::seconds(10));
  }
  Code Refresh(const std::string& mount, const std::string& token) {
    auto result = std::make_shared<std::optional<Status>>();
    cluster_.Leader()->RefreshSession(fs_, sessions_.at(mount), token, [result](Status s) { *result = s; });
    return cluster_.Wait(result).code();
  }
  Code Umount(const std::string& mount, const std::string& token) {
    proto::UmountFsRequest request;
    request.set_fs_name("data");
    request.set_session_id(sessions_.at(mount));
    request.set_token(token);
    return cluster_.Mutate([&](StateTxn& txn, OpContext& context) { return UmountFs(txn, context, request); })
        .code();
  }
  // Records the cache `id` in `round`, or reports that its uploads are complete.
  Code SetCache(const std::string& token, uint64_t round, bool done = false, const std::string& id = "disk") {
    proto::SetWritebackCachesRequest request;
    request.set_fs_id(fs_);
    request.set_session_id(sessions_.at(token));
    request.set_token(token);
    proto::WritebackCacheInfo* cache = done ? request.add_done() : request.add_cache();
    cache->set_id(id);
    cache->set_round(round);
    return cluster_
        .Mutate([&](StateTxn& txn, OpContext& context) { return SetWritebackCaches(txn, context, request); })
        .code();
  }

  Cluster cluster_;
  uint32_t fs_ = 0;
  std::map<std::string, uint64_t> sessions_;  // by token
};

TEST_F(MountOwnerTest, OtherTokensCannotRefreshOrEndMount) {
  for (const char* token : {"", "reader", "anna", "expired"}) {
    EXPECT_EQ(Refresh("ann", token), Code::kNotPermitted) << token;
    EXPECT_EQ(Umount("ann", token), Code::kNotPermitted) << token;
  }
  EXPECT_EQ(Refresh("ann", "ann"), Code::kOk);
  EXPECT_EQ(Umount("ann", "ann"), Code::kOk);
  EXPECT_EQ(Umount("expired", "expired"), Code::kOk);
}

TEST_F(MountOwnerTest, CacheRecordBelongsToTokenDirectory) {
  ASSERT_EQ(SetCache("anna", 5), Code::kOk);
  EXPECT_EQ(SetCache("ann", 9), Code::kNotPermitted);
  EXPECT_EQ(SetCache("ann", 9, /*done=*/true), Code::kNotPermitted);
  const proto::FsInfo info = Info(cluster_, "data");
  ASSERT_EQ(info.writeback_cache_size(), 1);
  EXPECT_EQ(info.writeback_cache(0).round(), 5u);
  EXPECT_EQ(info.writeback_cache(0).subdir(), "");
}

TEST_F(MountOwnerTest, CacheRecordSurvivesTokenRotation) {
  ASSERT_EQ(SetCache("ann", 5), Code::kOk);
  EXPECT_EQ(SetCache("ann renewed", 6, /*done=*/true), Code::kOk);
  EXPECT_EQ(Info(cluster_, "data").writeback_cache_size(), 0);
}

TEST_F(MountOwnerTest, SubtreeTokenCannotCaptureCacheIdWithHighRound) {
  ASSERT_EQ(SetCache("ann", 1000), Code::kOk);
  ASSERT_EQ(SetCache("admin", 5), Code::kOk);
  EXPECT_EQ(SetCache("ann", 1000, /*done=*/true), Code::kNotPermitted);
}

TEST_F(MountOwnerTest, TokenCannotOccupyMountPointOfAnother) {
  ASSERT_EQ(Mount("ann", "next"), Code::kOk);
  EXPECT_EQ(Mount("anna", "next"), Code::kOk);
  EXPECT_NE(sessions_.at("ann"), sessions_.at("anna"));
}

TEST_F(MountOwnerTest, SubtreeTokenCannotUseUpMountsOrCaches) {
  int mounts = 1, caches = 0;
  while (Mount("ann", std::to_string(mounts)) == Code::kOk && mounts < 2000) ++mounts;
  while (SetCache("ann", 1, /*done=*/false, std::to_string(caches)) == Code::kOk) ++caches;
  EXPECT_EQ(mounts, 1000);
  EXPECT_EQ(caches, 200);
  EXPECT_EQ(Mount("anna", "next"), Code::kOk);
  EXPECT_EQ(SetCache("anna", 1), Code::kOk);
}

TEST_F(MountOwnerTest, CacheRecordEndsWithLastTokenOfDirectory) {
  ASSERT_EQ(SetCache("ann", 5), Code::kOk);
  Revoke("ann");
  ASSERT_EQ(Info(cluster_, "data").writeback_cache_size(), 1);
  EXPECT_TRUE(Info(cluster_, "data").writeback_cache(0).of_subtree());
  Revoke("ann renewed");
  EXPECT_EQ(Info(cluster_, "data").writeback_cache_size(), 0);
}

TEST(ClientMethods, AreQueriesOrCarryToken) {
  size_t found = 0;
  for (const auto* message :
       {proto::FsInfo::descriptor(), proto::Pool::descriptor(), proto::HeartbeatRequest::descriptor(),
        proto::Event::descriptor(), proto::Membership::descriptor()}) {
    for (int s = 0; s < message->file()->service_count(); ++s) {
      const auto* service = message->file()->service(s);
      for (int m = 0; m < service->method_count(); ++m) {
        const std::string name(service->method(m)->name());
        if (!IsClientMethod(name)) continue;
        ++found;
        EXPECT_TRUE(name.starts_with("Get") || name.starts_with("List") || name == "Enroll" ||
                    service->method(m)->input_type()->FindFieldByName("token") != nullptr)
            << name;
      }
    }
  }
  EXPECT_EQ(found, kClientMethods.size()) << "each entry must name exactly one method";
}

TEST_F(MountOwnerTest, IdAllocationNeedsWriteAccess) {
  const auto allocate = [&](const std::string& token) {
    proto::AllocateS3ChunkRequest request;
    request.set_fs_id(fs_);
    request.set_count(1);
    request.set_token(token);
    proto::AllocateS3ChunkResponse response;
    return cluster_
        .Mutate([&](StateTxn& txn, OpContext& context) {
          return AllocateS3Chunk(txn, context, request, &response);
        })
        .code();
  };
  for (const char* token : {"", "reader", "expired"})
    EXPECT_EQ(allocate(token), Code::kNotPermitted) << token;
  EXPECT_EQ(allocate("admin"), Code::kOk);
}

class CacheMembersTest : public MountOwnerTest {
 protected:
  // With an id of 0, the client only reads.
  Result<proto::JoinCacheGroupResponse> Join(const std::string& token, uint64_t id, bool first = false,
                                             const std::string& group = "g") {
    if (!sessions_.contains(token)) {
      AddToken(token, token == "tenant" ? "/dir" : "");
      Mount(token, token);
    }
    proto::JoinCacheGroupRequest request;
    request.set_fs_id(fs_);
    request.set_session_id(sessions_[token]);
    request.set_token(token);
    request.set_group(group);
    request.set_first(first);
    proto::CacheMember& member = *request.mutable_member();
    member.set_id(id);
    member.set_address("0.0.0.0:7");
    member.set_capacity(1);
    member.set_ticket(ticket_);
    member.set_incarnation(sessions_[token] << 8);
    if (id == 0) request.clear_member();
    return cluster_.Do<proto::JoinCacheGroupResponse>([&](StateTxn& txn, OpContext& context, auto* response) {
      return JoinCacheGroup(txn.state(), context, request, "10.1.1.1", response);
    });
  }

  const std::string ticket_ = std::string(DataKey::kBytes, 't');
};

TEST_F(CacheMembersTest, OnlyValidTokensWithTheRightServe) {
  EXPECT_EQ(Join("admin", 1).error().code(), Code::kNotPermitted);
  EXPECT_EQ(Join("expired", 0).error().code(), Code::kNotPermitted);
  EXPECT_EQ(Join("node", 1)->member(0).address(), "10.1.1.1:7");
  EXPECT_EQ(Join("admin", 0)->member_size(), 1);
  EXPECT_EQ(Join("admin", 0, false, "other")->member_size(), 0);
  sessions_["ann"] = sessions_["node"];
  EXPECT_EQ(Join("ann", 0).error().code(), Code::kNotPermitted);
  Revoke("node");
  EXPECT_EQ(Join("admin", 0)->member_size(), 0);
}

TEST_F(CacheMembersTest, ConfinedTokenGetsATicketForItsDirectoryOnly) {
  ASSERT_TRUE(Join("node", 1));
  EXPECT_EQ(Join("tenant", 0)->member(0).ticket(), HmacSha256(ticket_, "/dir").view());
}

TEST_F(CacheMembersTest, RestartReplacesAMemberAndACopyGetsAnotherId) {
  ASSERT_TRUE(Join("node", 1, /*first=*/true));
  EXPECT_EQ(Join("node2", 1, /*first=*/true)->member_size(), 1);
  EXPECT_NE(Join("node", 1)->own_id(), 1u);
  EXPECT_EQ(Join("node2", 1)->member_size(), 2);
}

}  // namespace
}  // namespace curvefs::mds
