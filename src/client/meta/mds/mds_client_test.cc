// Tests MdsClient, MdsSession and routing against in-process MDS instances.
#include "client/meta/mds/mds_client.h"

#include <gtest/gtest.h>

#include <atomic>
#include <thread>

#include "client/meta/mds/mds_fixture_test.h"
#include "client/meta/mds/mds_routes.h"
#include "client/meta/mds/mds_session.h"
#include "common/base/clock.h"

namespace curvefs::client {
namespace {

using namespace std::chrono_literals;

std::unique_ptr<MdsClient> Connect(std::vector<net::Address> servers, Duration timeout = 60s,
                                   Duration silence = 60s) {
  auto client = MdsClient::Create({.servers = std::move(servers), .timeout = timeout, .silence = silence});
  EXPECT_TRUE(client);
  return *std::move(client);
}

Result<proto::ListFsInfoResponse> ListAll(MdsClient& mds) {
  return mds.Call<proto::ListFsInfoResponse>("MdsService/ListFsInfo", proto::ListFsInfoRequest());
}

template <typename F>
bool Becomes(F f) {
  for (int i = 0; i < 6000; ++i) {
    if (f()) return true;
    SleepFor(10ms);
  }
  return false;
}

TEST(MdsListTest, ParsesAddresses) {
  auto two = ParseMdsList("a:1,[::1]:2");
  ASSERT_TRUE(two);
  EXPECT_EQ(two->size(), 2u);
  EXPECT_EQ((*two)[1].ToString(), "[::1]:2");
  for (const char* bad : {"", "a", "a:1,,b:2", "a:99999", ",a:1"}) EXPECT_FALSE(ParseMdsList(bad)) << bad;
}

TEST(MdsClientTest, FindsLeaderBeforeAndAfterFailover) {
  InMemoryMds mds(3);
  auto client = Connect(mds.addresses());
  ASSERT_TRUE(ListAll(*client));
  const std::string first = client->leader();
  size_t leads = 0, knows = 0, at = 0;
  for (size_t i = 0; i < 3; ++i) {
    if (mds.address(i) == first) at = i;
  }
  ASSERT_TRUE(Becomes([&] {
    leads = knows = 0;
    for (const MdsProbe& seen : client->Probe()) {
      leads += seen.leads;
      knows += seen.leader == first;
    }
    return leads == 1 && knows == 3;
  }));
  mds.Kill(at);
  auto list = ListAll(*client);
  ASSERT_TRUE(list) << list.error().ToString();
  EXPECT_NE(client->leader(), first);
  size_t dead = 0;
  for (const MdsProbe& seen : client->Probe()) dead += !seen.answers.ok();
  EXPECT_EQ(dead, 1u);
}

TEST(MdsClientTest, FollowsHintToUnknownServer) {
  InMemoryMds mds(2);
  auto all = Connect(mds.addresses());
  ASSERT_TRUE(ListAll(*all));
  const std::string leader = all->leader();
  const std::string other = mds.address(0) == leader ? mds.address(1) : mds.address(0);
  auto client = Connect({*net::ParseAddress(other)});
  auto list = ListAll(*client);
  ASSERT_TRUE(list) << list.error().ToString();
  EXPECT_EQ(client->leader(), leader);
}

TEST(MdsClientTest, DistinguishesUnreachableFromLeaderless) {
  // After this block, nothing listens on the address.
  net::Address closed_port;
  {
    InMemoryMds mds(1);
    closed_port = mds.addresses()[0];
    auto client = Connect({closed_port}, 60s, 1s);
    ASSERT_TRUE(ListAll(*client));
    mds.SetDown(true);
    // The leader steps down when it cannot read its election key.
    Status status;
    auto quick = Connect({closed_port}, 2s, 1s);
    EXPECT_TRUE(Becomes([&] {
      auto list = ListAll(*quick);
      status = StatusOnly(list);
      return status.message().starts_with("no MDS is the leader");
    })) << status.ToString();
    EXPECT_EQ(status.code(), Code::kUnavailable);
    mds.SetDown(false);
  }
  auto client = Connect({closed_port}, 60s, 300ms);
  auto list = ListAll(*client);
  ASSERT_FALSE(list);
  EXPECT_EQ(list.error().code(), Code::kUnavailable);
  EXPECT_TRUE(list.error().message().starts_with("no MDS is reachable (" + closed_port.ToString()))
      << list.error().message();
  client->Stop();
  EXPECT_EQ(ListAll(*client).error().code(), Code::kInterrupted);
}

TEST(MdsClientTest, ReturnsOperationError) {
  InMemoryMds mds;
  auto client = Connect(mds.addresses(), 60s, 200ms);
  proto::GetFsInfoRequest get;
  get.set_fs_name("nothing");
  auto got = client->Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", get);
  ASSERT_FALSE(got);
  EXPECT_EQ(got.error().code(), Code::kNotFound);
  // Without metaservers, a file system cannot be placed.
  proto::CreateFsRequest create;
  create.set_fs_name("fs");
  create.set_directory("/objects");
  auto made = client->Call<proto::CreateFsResponse>("MdsService/CreateFs", create);
  ASSERT_FALSE(made);
  EXPECT_EQ(made.error().code(), Code::kUnavailable);
  EXPECT_NE(made.error().message().find("no metaserver"), std::string::npos) << made.error().message();
}

TEST(MdsClientTest, ReportsThatTheLeaderLacksAMethod) {
  InMemoryMds mds;
  auto client = Connect(mds.addresses(), 60s, 200ms);
  ASSERT_TRUE(ListAll(*client));
  const auto reply =
      client->Call<proto::ListFsInfoResponse>("MdsService/OfALaterVersion", proto::ListFsInfoRequest());
  EXPECT_EQ(StatusOnly(reply).code(), Code::kNotSupported);
}

MdsSessionOptions At(const InMemoryMds& mds, const std::string& client) {
  return {.mds = mds.addresses(), .fs = "fs", .host = "here", .mount_dir = "/mnt", .client = client};
}

size_t MountsOf(MdsClient& client) {
  proto::GetFsInfoRequest get;
  get.set_fs_name("fs");
  auto got = client.Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", get);
  EXPECT_TRUE(got);
  return got ? got->fs().mount_num() : 0;
}

TEST(MdsSessionTest, WaitsForFileSystemThatIsBeingCreated) {
  InMemoryMds mds(1, 3s);
  auto fs = MakeFs(*Connect(mds.addresses()), "fs");
  ASSERT_TRUE(fs) << fs.error().ToString();
  auto options = At(mds, "one");
  options.creation_timeout = 60s;
  const std::jthread provisioner([&, before = mds.CountMutations(0)] {
    EXPECT_TRUE(Becomes([&] { return mds.CountMutations(0) >= before + 3; })) << "the client retries";
    mds.MakeReady(*fs);
  });
  const auto session = MdsSession::Begin(options);
  EXPECT_TRUE(session) << session.error().ToString();
}

TEST(MdsSessionTest, RegistersRenewsAndEndsSession) {
  InMemoryMds mds(1, 3s);
  auto client = Connect(mds.addresses());
  EXPECT_EQ(MdsSession::Begin(At(mds, "one")).error().code(), Code::kNotFound);
  auto fs = MakeFs(*client, "fs");
  ASSERT_TRUE(fs) << fs.error().ToString();
  auto impatient = At(mds, "one");
  impatient.creation_timeout = 200ms;
  EXPECT_EQ(MdsSession::Begin(impatient).error().code(), Code::kBusy) << "the file system is not ready";
  mds.MakeReady(*fs);
  {
    std::atomic<int> refreshes = 0;
    auto options = At(mds, "one");
    options.on_refresh = [&](const proto::FsInfo& info) { refreshes += info.fs_name() == "fs"; };
    auto session = MdsSession::Begin(options);
    ASSERT_TRUE(session) << session.error().ToString();
    EXPECT_EQ((*session)->fs().directory(), "/objects");
    EXPECT_EQ(MountsOf(*client), 1u);
    EXPECT_EQ(MdsSession::Begin(At(mds, "two")).error().code(), Code::kExists) << "the mount point is in use";
    proto::DeleteFsInfoRequest remove;
    remove.set_fs_name("fs");
    EXPECT_EQ(client->Call<proto::DeleteFsInfoResponse>("MdsService/DeleteFsInfo", remove).error().code(),
              Code::kBusy);
    // Renewals keep the session alive beyond its timeout. If it ends anyway, a new one is opened.
    const uint64_t first = (*session)->id();
    EXPECT_TRUE(Becomes([&] { return refreshes >= 4; }));
    mds.EndMount(*fs, first);
    EXPECT_TRUE(Becomes([&] { return (*session)->begun() >= 2 && (*session)->id() != 0; }));
    EXPECT_NE((*session)->id(), first);
    EXPECT_EQ(MountsOf(*client), 1u);
  }
  EXPECT_EQ(MountsOf(*client), 0u);
  proto::DeleteFsInfoRequest remove;
  remove.set_fs_name("fs");
  ASSERT_TRUE(client->Call<proto::DeleteFsInfoResponse>("MdsService/DeleteFsInfo", remove));
  auto gone = MdsSession::Begin(At(mds, "one"));
  ASSERT_FALSE(gone);
  EXPECT_NE(gone.error().message().find("was deleted"), std::string::npos) << gone.error().message();
}

TEST(MdsSessionTest, RunningMountReceivesNewS3Keys) {
  InMemoryMds mds(1, 3s);
  auto client = Connect(mds.addresses());
  mds.MakeReady(MakeFs(*client, "fs", /*in_s3=*/true).value());
  auto options = At(mds, "one");
  options.on_refresh = [](const proto::FsInfo&) {};
  const auto session = MdsSession::Begin(options).value();
  EXPECT_FALSE(session->s3_keys().has_value());
  for (const char* secret : {"first", "second"}) {
    proto::SetS3KeysRequest set;
    set.set_fs_name("fs");
    set.mutable_keys()->set_access_key("access");
    set.mutable_keys()->set_secret_key(secret);
    ASSERT_TRUE(client->Call<proto::SetS3KeysResponse>("MdsService/SetS3Keys", set));
    EXPECT_TRUE(Becomes([&] { return session->s3_keys().value_or(proto::S3Keys()).secret_key() == secret; }));
  }
  EXPECT_EQ(MountsOf(*client), 1u);
}

TEST(MdsSessionTest, ReplacesSessionOfDeadMount) {
  InMemoryMds mds;
  auto client = Connect(mds.addresses());
  auto fs = MakeFs(*client, "fs");
  ASSERT_TRUE(fs);
  mds.MakeReady(*fs);
  proto::MountFsRequest died;
  died.set_fs_name("fs");
  died.set_host("here");
  died.set_mount_dir("/mnt");
  died.set_client_uuid("died");
  ASSERT_TRUE(client->Call<proto::MountFsResponse>("MdsService/MountFs", died));
  auto options = At(mds, "one");
  options.is_gone = [](const std::string& who) { return who == "another"; };
  EXPECT_EQ(MdsSession::Begin(options).error().code(), Code::kExists);
  options.is_gone = [](const std::string& who) { return who == "died"; };
  auto session = MdsSession::Begin(options);
  ASSERT_TRUE(session) << session.error().ToString();
  EXPECT_EQ(MountsOf(*client), 1u);
}

TEST(MdsSessionTest, CoexistsWithAnotherContainerWhenMountPointIsVerified) {
  InMemoryMds mds;
  auto client = Connect(mds.addresses());
  auto fs = MakeFs(*client, "fs");
  ASSERT_TRUE(fs);
  mds.MakeReady(*fs);
  auto first = MdsSession::Begin(At(mds, "one"));
  ASSERT_TRUE(first) << first.error().ToString();
  auto options = At(mds, "two");
  EXPECT_EQ(MdsSession::Begin(options).error().code(), Code::kExists);
  options.mount_point_verified = true;
  auto second = MdsSession::Begin(options);
  ASSERT_TRUE(second) << second.error().ToString();
  EXPECT_EQ(MountsOf(*client), 2u);
  // A retry finds its own session among those with the same mount point.
  auto retry = MdsSession::Begin(At(mds, "one"));
  ASSERT_TRUE(retry) << retry.error().ToString();
  EXPECT_EQ((*retry)->id(), (*first)->id());
  EXPECT_NE((*second)->id(), (*first)->id());
}

TEST(MdsRoutesTest, FindRootFollowsMovedMetaserver) {
  InMemoryMds mds;
  auto client = Connect(mds.addresses());
  auto fs = MakeFs(*client, "fs");
  ASSERT_TRUE(fs);
  auto route = FindRoot(*client, *fs);
  ASSERT_TRUE(route) << route.error().ToString();
  EXPECT_EQ(route->partition.value, 0u);
  EXPECT_EQ(route->servers.size(), 3u);
  proto::RegisterMetaserverRequest moved;
  moved.set_uuid("uuid2");
  moved.set_server_id(2);
  moved.set_address("127.0.0.1:22");
  ASSERT_TRUE(client->Call<proto::RegisterMetaserverResponse>("TopologyService/RegisterMetaserver", moved));
  route = FindRoot(*client, *fs);
  ASSERT_TRUE(route);
  EXPECT_NE(std::ranges::find(route->servers, (net::Address{"127.0.0.1", 22})), route->servers.end());
  EXPECT_FALSE(RoutesOf({}, {}));
}

TEST(Routes, IncludeOnlyRootAndFormattedPartitions) {
  proto::ListPartitionResponse partitions;
  proto::ListTopologyResponse topology;
  for (uint32_t id : {0u, 1u, 2u, 3u}) {
    auto* p = partitions.add_partition();
    p->set_partition_id(id);
    p->set_copyset_id(10 + id % 2);
    p->set_formatted(id == 1 || id == 3);
    if (id == 3) p->set_state(proto::PARTITION_READ_ONLY);
  }
  for (uint32_t id : {10u, 11u}) {
    auto* c = partitions.add_copyset();
    c->set_copyset_id(id);
    c->set_hash_seed(77);
    auto* peer = c->add_peer();
    peer->set_replica_id(id);
    peer->set_address("10.0.0.1:" + std::to_string(id));
  }
  auto routes = RoutesOf(partitions, topology);
  ASSERT_TRUE(routes.has_value()) << routes.error().ToString();
  ASSERT_EQ(routes->partitions.size(), 3u) << "partition 0 and the formatted partitions";
  EXPECT_EQ(routes->partitions[0].copyset, 10u);
  EXPECT_EQ(routes->partitions[1].copyset, 11u);
  EXPECT_TRUE(routes->partitions[1].grows);
  EXPECT_EQ(routes->partitions[2].id, PartitionId(3));
  EXPECT_FALSE(routes->partitions[2].grows);
  EXPECT_EQ(routes->copysets[11], (std::vector<net::Address>{{"10.0.0.1", 11}}));
  EXPECT_EQ(routes->hash_seed, 77u);
  partitions.mutable_copyset()->RemoveLast();
  EXPECT_EQ(RoutesOf(partitions, topology).error().code(), Code::kNotFound);
}

}  // namespace
}  // namespace curvefs::client
