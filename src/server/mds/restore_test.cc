// The MDS on a store that was restored from a backup, and the confirmation of access rules.
#include <gtest/gtest.h>

#include "common/net/token.h"
#include "server/mds/mds_fixture_test.h"
#include "server/mds/schedule/copyset_provisioner.h"

namespace curvefs::mds {
namespace {

constexpr const char* kSecret = "the secret of a metaserver";

// Counts the requests for heartbeats, and loses all commands.
class CountingMetaservers final : public Metaservers {
 public:
  void Probe(const std::string&, uint32_t, Done done) override { done(Code::kNotSupported); }
  explicit CountingMetaservers(Loop& loop) : loop_(loop) {}
  void Create(const std::string&, const proto::CreateCopysetRequest&, Done) override {}
  void Format(const std::string&, const proto::FormatCopysetRequest&, Done) override {}
  void RequestHeartbeat(const std::string& address, Done done) override {
    ++requests[address];
    loop_.Post([done = std::move(done)] { done(Status()); });
  }
  std::map<std::string, int> requests;  // by address

 private:
  Loop& loop_;
};

// Metaservers 1 to 3 in three zones, and the file system "old" with one copyset.
class RestoreTest : public testing::Test {
 protected:
  RestoreTest() {
    c_.metaservers = &metaservers_;
    c_.Begin(mds_);
    for (uint32_t id = 1; id <= 3; ++id) EXPECT_TRUE(Join(id).ok());
    old_ = Create("old").value();
    EXPECT_TRUE(c_.Ready(old_.fs_id()).ok());
  }
  ~RestoreTest() override { c_.Kill(mds_); }

  const State& state() { return c_.Leader()->state(); }
  Status Join(uint32_t id) {
    const std::string name = std::to_string(id);
    proto::RegisterMetaserverRequest request;
    request.set_uuid(name);
    request.set_token(kSecret);
    request.set_pool("pool");
    request.set_zone(name);
    request.set_host_name(name);
    request.set_address(name);
    request.set_grpc_address(name);
    proto::RegisterMetaserverResponse response;
    return c_.Mutate(
        [&](StateTxn& txn, OpContext& context) { return JoinCluster(txn, context, request, &response); });
  }
  Result<proto::FsInfo> Create(const std::string& name, uint64_t attempt = 0, uint32_t partitions = 1) {
    proto::CreateFsRequest request;
    request.set_fs_name(name);
    request.set_uuid("uuid of " + name);
    request.set_directory("/objects");
    request.set_partitions(partitions);
    request.set_attempt(attempt);
    proto::CreateFsResponse response;
    RETURN_IF_ERROR(c_.Mutate(
        [&](StateTxn& txn, OpContext& context) { return CreateFs(txn, context, request, &response); }));
    return response.fs();
  }
  Code Complete(const std::string& name, uint64_t attempt) {
    proto::UpdateFsInfoRequest request;
    request.set_fs_name(name);
    request.set_completed_attempt(attempt);
    proto::UpdateFsInfoResponse response;
    return c_.Mutate([&](StateTxn& txn, OpContext&) { return UpdateFsInfo(txn, request, &response); }).code();
  }
  uint32_t NewToken(const std::string& text, bool read_only = false) {
    proto::CreateFsTokenRequest request;
    request.set_fs_name("old");
    request.set_hash(net::TokenHash(text));
    request.set_read_only(read_only);
    proto::CreateFsTokenResponse response;
    EXPECT_TRUE(
        c_.Mutate([&](StateTxn& txn, OpContext&) { return CreateFsToken(txn, request, &response); }).ok());
    return response.token().token_id();
  }
  Code Revoke(uint32_t token) {
    proto::RevokeFsTokenRequest request;
    request.set_fs_name("old");
    request.set_token_id(token);
    return c_.Mutate([&](StateTxn& txn, OpContext&) { return RevokeFsToken(txn, request); }).code();
  }
  Code Mount(const std::string& token) {
    proto::MountFsRequest request;
    request.set_fs_name("old");
    request.set_host("host");
    request.set_mount_dir("/" + token);
    request.set_client_uuid("client");
    request.set_token(token);
    return c_
        .Mutate([&](StateTxn& txn, OpContext& context) { return MountFs(txn, context, request, &mounted_); })
        .code();
  }
  Status Dispatch(const std::function<Status(HeartbeatHandler&)>& operation) {
    auto result = std::make_shared<std::optional<Status>>();
    c_.Leader()->Dispatch(operation, [result](Status s) { *result = std::move(s); });
    return c_.Wait(result);
  }
  // Sends two heartbeats with `report_`; the second acknowledges the access rules. Returns its response.
  proto::HeartbeatResponse Report(uint32_t id) {
    proto::HeartbeatRequest request = report_;
    request.set_metaserver_id(id);
    request.set_token(kSecret);
    request.set_cluster_uuid(state().Find<proto::ClusterInfo>(kClusterKey)->uuid());
    proto::HeartbeatResponse response;
    for (int i = 0; i < 2; ++i) {
      request.set_access_digest(response.access_digest());
      response.Clear();
      EXPECT_TRUE(
          Dispatch([&](HeartbeatHandler& handler) { return handler.Heartbeat(request, &response); }).ok());
    }
    return response;
  }
  void ReportAll() {
    for (uint32_t id = 1; id <= 3; ++id) Report(id);
  }
  proto::CopysetStatus* AddReplica(const proto::FsInfo& fs) {
    const auto* root = state().Find<proto::Partition>(PartitionKey(fs.fs_id(), 0));
    const auto* copyset = state().Find<proto::Copyset>(CopysetKey(root->copyset_id()));
    proto::CopysetStatus* replica = report_.add_copyset();
    replica->set_copyset_id(copyset->copyset_id());
    replica->set_copyset_uuid(copyset->uuid());
    replica->set_fs_id(fs.fs_id());
    replica->set_fs_uuid(fs.uuid());
    replica->set_replica_id(1);
    return replica;
  }
  std::vector<uint32_t> Pending() {
    proto::GetAccessStatusRequest request;
    request.set_fs_uuid(old_.uuid());
    proto::GetAccessStatusResponse response;
    EXPECT_TRUE(Dispatch([&](HeartbeatHandler& handler) {
                  return handler.GetAccessStatus(request, &response);
                }).ok());
    std::vector<uint32_t> ids;
    for (const auto& metaserver : response.pending()) ids.push_back(metaserver.metaserver_id());
    return ids;
  }

  // Puts what metaservers know now into `report_`, restores `backup`, and starts another MDS.
  void Restore(const std::map<std::string, std::string>& backup) {
    *report_.mutable_last_ids() = Report(1).last_ids();
    FillAccess(state(), report_.mutable_extra_access());
    c_.Kill(mds_);
    Transaction transaction;
    for (const auto& [key, value] : c_.Stored()) {
      if (!backup.contains(key)) transaction.changes.push_back({"curvefs/state/" + key, std::nullopt, {}});
    }
    for (const auto& [key, value] : backup)
      transaction.changes.push_back({"curvefs/state/" + key, value, {}});
    const auto store = c_.store_.Connect("operator");
    store->Commit(transaction, 1s, [](const Result<CommitResult>&) {});
    c_.loop_.Advance(1s);
    ASSERT_EQ(c_.Stored(), backup);
    c_.Begin(++mds_);
    ASSERT_NE(c_.Leader(), nullptr);
  }

  Cluster c_;
  CountingMetaservers metaservers_{c_.loop_};
  int mds_ = 1;
  proto::FsInfo old_;
  proto::HeartbeatRequest report_;
  proto::MountFsResponse mounted_;
};

TEST_F(RestoreTest, AllocatesNoIdsUntilMetaserversHaveReported) {
  const auto backup = c_.Stored();
  const uint32_t young = Create("young")->fs_id();
  ASSERT_TRUE(Join(4).ok());
  ASSERT_EQ(Mount(""), Code::kOk);
  const uint64_t session = mounted_.session_id(), chunk = c_.AllocateObjectIds(old_.fs_id(), 1).value();
  Restore(backup);

  Report(1);
  c_.loop_.Advance(15min);
  const Status refused = Create("new").error();
  EXPECT_EQ(refused.code(), Code::kUnavailable);
  EXPECT_TRUE(refused.message().contains("metaserver 2, 3")) << refused.message();
  EXPECT_EQ(Join(5).code(), Code::kUnavailable);
  EXPECT_EQ(Mount(""), Code::kUnavailable);
  EXPECT_EQ(c_.AllocateObjectIds(old_.fs_id(), 1).error().code(), Code::kUnavailable);

  ReportAll();
  c_.loop_.Advance(6s);
  EXPECT_EQ(Create("new").value().fs_id(), young + 1);
  ASSERT_TRUE(Join(5).ok());
  EXPECT_EQ(state().Find<proto::Metaserver>(MetaserverKey(4)), nullptr);
  ASSERT_EQ(Mount(""), Code::kOk);
  EXPECT_EQ(mounted_.session_id(), session + 1);
  EXPECT_GT(c_.AllocateObjectIds(old_.fs_id(), 1).value(), chunk);
}

TEST_F(RestoreTest, RequestsHeartbeatsAfterAllocatingIds) {
  c_.loop_.Advance(3s);
  metaservers_.requests.clear();
  for (const char* name : {"a", "b", "c"}) ASSERT_TRUE(Create(name).has_value());
  EXPECT_EQ(metaservers_.requests, (std::map<std::string, int>{{"1", 1}, {"2", 1}, {"3", 1}}));
  c_.loop_.Advance(10s);
  EXPECT_EQ(metaservers_.requests, (std::map<std::string, int>{{"1", 2}, {"2", 2}, {"3", 2}}));
}

TEST_F(RestoreTest, MajoritySufficesAfterGracePeriod) {
  Restore(c_.Stored());
  Report(1);
  Report(2);
  EXPECT_EQ(Mount(""), Code::kUnavailable);
  c_.loop_.Advance(3s);
  EXPECT_EQ(Mount(""), Code::kOk);
}

TEST_F(RestoreTest, RetiredMetaserversAreNotAwaited) {
  Restore(c_.Stored());
  Report(1);
  for (const uint32_t id : {2, 3}) {
    EXPECT_EQ(Mount(""), Code::kUnavailable);
    proto::RetireMetaserverRequest request;
    request.set_metaserver_id(id);
    request.set_retired(true);
    ASSERT_TRUE(c_.Mutate([&](StateTxn& txn, OpContext&) { return RetireMetaserver(txn, request); }).ok());
  }
  EXPECT_EQ(Mount(""), Code::kOk);
}

TEST_F(RestoreTest, DestroysOnlyTheDeletedCopysetWhenItsIdWasReused) {
  const proto::CopysetStatus deleted = *AddReplica(old_);
  proto::DeleteFsInfoRequest request;
  request.set_fs_name("old");
  ASSERT_TRUE(c_.Mutate([&](StateTxn& txn, OpContext&) { return DeleteFsInfo(txn, request); }).ok());
  c_.loop_.Advance(16s);
  const proto::HeartbeatResponse response = Report(1);
  ASSERT_EQ(response.command_size(), 1);
  EXPECT_EQ(response.command(0).destroy().header().copyset_uuid(), deleted.copyset_uuid());
  EXPECT_EQ(response.command(0).destroy().header().fs_uuid(), old_.uuid());
  EXPECT_EQ(response.command(0).destroy().replica_id(), 1u);
  report_.mutable_copyset(0)->set_copyset_uuid("of another file system");
  EXPECT_EQ(Report(1).command_size(), 0);
}

TEST_F(RestoreTest, RecoversRevocationsAndNewerTokens) {
  const uint32_t leaver = NewToken("leaver");
  const auto backup = c_.Stored();
  const uint32_t reader = NewToken("reader", /*read_only=*/true), brief = NewToken("brief");
  ASSERT_EQ(Revoke(leaver), Code::kOk);
  ASSERT_EQ(Revoke(brief), Code::kOk);
  Restore(backup);

  EXPECT_EQ(Mount("leaver"), Code::kUnavailable);
  ReportAll();
  EXPECT_EQ(Mount("leaver"), Code::kNotPermitted);
  EXPECT_EQ(Mount("brief"), Code::kNotPermitted);
  ASSERT_EQ(Mount("reader"), Code::kOk);
  EXPECT_TRUE(mounted_.read_only());
  EXPECT_EQ(NewToken("next"), brief + 1);
  ASSERT_EQ(Revoke(reader), Code::kOk);
  ReportAll();  // they still report it as valid
  EXPECT_EQ(Mount("reader"), Code::kNotPermitted);
}

TEST_F(RestoreTest, RecoversTokenRequirement) {
  const auto backup = c_.Stored();
  NewToken("first");
  Restore(backup);
  ReportAll();
  EXPECT_EQ(Mount(""), Code::kNotPermitted);
  EXPECT_EQ(Mount("first"), Code::kOk);
}

TEST_F(RestoreTest, IgnoresRulesOfAnotherFileSystemWithTheSameId) {
  auto* rules = report_.mutable_extra_access()->add_fs();
  rules->set_fs_id(old_.fs_id());
  rules->set_fs_uuid("another");
  EXPECT_EQ(Report(1).deleted_fs_uuid_size(), 0);
  EXPECT_EQ(Mount(""), Code::kOk);
}

TEST_F(RestoreTest, DoesNotRebuildFileSystemThatWasIncompleteInTheBackup) {
  const proto::FsInfo fs = Create("young", /*attempt=*/1).value();
  const auto backup = c_.Stored();
  const uint64_t copyset = AddReplica(fs)->copyset_id();
  report_.mutable_copyset(0)->add_partition_id(0);
  Restore(backup);
  EXPECT_EQ(Create("young", /*attempt=*/2).error().code(), Code::kUnavailable);
  ReportAll();
  EXPECT_EQ(Create("young", /*attempt=*/2).error().code(), Code::kExists);
  EXPECT_EQ(state().Find<proto::Copyset>(CopysetKey(static_cast<uint32_t>(copyset)))->state(),
            proto::COPYSET_READY);
}

using AccessStatusTest = RestoreTest;

TEST_F(AccessStatusTest, PendingUntilEveryReplicaHasAcknowledged) {
  ASSERT_TRUE(Join(4).ok());  // has no replica, and never reports
  const uint32_t token = NewToken("first");
  EXPECT_EQ(Pending(), (std::vector<uint32_t>{1, 2, 3}));
  Report(1);
  Report(3);
  EXPECT_EQ(Pending(), std::vector<uint32_t>{2});
  EXPECT_TRUE(Info(c_, "old").require_token_pending());
  Report(2);
  EXPECT_TRUE(Pending().empty());
  EXPECT_FALSE(Info(c_, "old").require_token_pending());
  ASSERT_EQ(Revoke(token), Code::kOk);
  EXPECT_EQ(Pending(), (std::vector<uint32_t>{1, 2, 3}));
}

using CreationTest = RestoreTest;

TEST_F(CreationTest, IncompleteFileSystemIsNotBuiltAndCanBeReplaced) {
  const size_t planned = PlansOf(state()).copysets.size();
  const uint32_t first = Create("new", /*attempt=*/1, /*partitions=*/3).value().fs_id();
  EXPECT_EQ(Create("new", /*attempt=*/1, /*partitions=*/3).value().fs_id(), first);
  EXPECT_EQ(PlansOf(state()).copysets.size(), planned);
  EXPECT_TRUE(c_.Mount("new", "/mnt", "client").error().message().contains("repeat 'curvefs fs create new'"));

  ASSERT_TRUE(Create("new", /*attempt=*/2).has_value());
  EXPECT_EQ(state().All<proto::Copyset>().size(), 2u);
  EXPECT_EQ(Complete("new", 1), Code::kExists);
  proto::DeleteFsInfoRequest abandon;
  abandon.set_fs_name("new");
  abandon.set_attempt(1);
  EXPECT_EQ(c_.Mutate([&](StateTxn& txn, OpContext&) { return DeleteFsInfo(txn, abandon); }).code(),
            Code::kNotFound);

  ASSERT_EQ(Complete("new", 2), Code::kOk);
  EXPECT_EQ(PlansOf(state()).copysets.size(), planned + 1);
  EXPECT_EQ(Create("new", /*attempt=*/3).error().code(), Code::kExists);
}

}  // namespace
}  // namespace curvefs::mds
