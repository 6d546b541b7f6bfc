// Runs three MDS processes against a three-member etcd cluster, and checks that the state survives failovers.
#include <gtest/gtest.h>

#include <chrono>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <functional>
#include <set>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/mds.pb.h"
#include "meta/proto/topology.pb.h"
#include "test/integration/mds/processes.h"
#include "test/integration/mds/rpc.h"
#include "test/support/etcd/etcd_cluster.h"
#include "test/support/paths.h"

namespace curvefs::test {
namespace {

using namespace std::chrono_literals;

template <typename Request, typename Response>
grpc::Status CallAt(const std::string& address, const std::string& method, const Request& request,
                    Response* response) {
  return CallRpc(OpenChannel(address), method, request, response);
}

class MdsCluster : public testing::Test {
 protected:
  void SetUp() override {
    CURVEFS_NEEDS_ETCD();
    std::string name = testing::TempDir() + "/curvefs-mds-XXXXXX";
    ASSERT_NE(::mkdtemp(name.data()), nullptr);
    dir_ = name;
    processes_ = std::make_unique<Processes>(dir_);
    ASSERT_TRUE(etcd_.StartAll().ok());
    for (size_t i = 0; i < 3; ++i) ASSERT_NO_FATAL_FAILURE(Start(i));
  }
  void TearDown() override {
    processes_.reset();
    if (!dir_.empty() && !HasFailure()) std::filesystem::remove_all(dir_);
  }
  void Start(size_t i) {
    std::string endpoints;
    for (const std::string& e : etcd_.endpoints()) endpoints += (endpoints.empty() ? "" : ",") + e;
    auto line = processes_->Start(i, {ProgramPath("curvefs-mds"),
                                      "--etcd",
                                      endpoints,
                                      "--listen",
                                      "127.0.0.1:0",
                                      "--metrics",
                                      "127.0.0.1:0",
                                      "--cluster",
                                      "test",
                                      "--election-timeout",
                                      "500ms",
                                      "--lease-time",
                                      "3s",
                                      "--periodic-get-time",
                                      "500ms",
                                      "--get-timeout",
                                      "2s",
                                      "--heartbeat-interval",
                                      "200ms",
                                      "--unstable-after",
                                      "2s",
                                      "--offline-after",
                                      "8s"});
    ASSERT_TRUE(line.has_value()) << line.error().ToString();
    // The line is "mds listens on HOST:PORT, metrics on port N".
    const size_t begin = line->find("127."), comma = line->find(',');
    addresses_[i] = line->substr(begin, comma - begin);
    metrics_[i] = line->substr(line->rfind(' ') + 1);
    metrics_[i].pop_back();
  }
  // Tries each MDS until the leader replies, as a client does. Sets leader_, and waited_ to the time it took.
  template <typename Response, typename Request>
  Response Call(const std::string& method, const Request& request) {
    const SteadyTime begin = Clock::System().Steady();
    Response response;
    while (Clock::System().Steady() < begin + 60s) {
      for (size_t i = 0; i < 3; ++i) {
        if (!processes_->running(i)) continue;
        response.Clear();
        const grpc::Status status = CallAt(addresses_[i], "/curvefs.proto." + method, request, &response);
        EXPECT_TRUE(status.ok()) << status.error_message();
        const auto code = response.header().status();
        if (code == proto::NOT_LEADER || code == proto::UNAVAILABLE || code == proto::TIMED_OUT) continue;
        leader_ = i;
        waited_ = Clock::System().Steady() - begin;
        return response;
      }
    }
    ADD_FAILURE() << method << ": no MDS became the leader";
    return response;
  }
  // Returns true if the gRPC health service reports `service` as SERVING. The messages are encoded by hand:
  // field 1 is the service name in HealthCheckRequest, and the status in HealthCheckResponse.
  bool Serves(size_t i, const std::string& service) {
    std::string bytes;
    if (!service.empty()) bytes = std::string("\x0a") + static_cast<char>(service.size()) + service;
    const grpc::Slice slice(bytes);
    const grpc::ByteBuffer request(&slice, 1);
    grpc::ByteBuffer response;
    const grpc::Status status = CallAt(addresses_[i], "/grpc.health.v1.Health/Check", request, &response);
    EXPECT_TRUE(status.ok()) << status.error_message();
    std::vector<grpc::Slice> slices;
    std::string answer;
    if (response.Dump(&slices).ok()) {
      for (const auto& s : slices) answer.append(reinterpret_cast<const char*>(s.begin()), s.size());
    }
    return answer == "\x08\x01";
  }
  // Registers three metaservers in three zones. Pass their addresses if the test runs real metaservers.
  void MakeTopology(const std::vector<std::string>& listen = {}, const std::vector<std::string>& grpc = {}) {
    proto::CreatePoolRequest pool;
    pool.set_name("pool");
    const auto made = Call<proto::CreatePoolResponse>("TopologyService/CreatePool", pool);
    for (size_t z = 1; z <= 3; ++z) {
      proto::CreateZoneRequest zone;
      zone.set_pool_id(made.pool().pool_id());
      zone.set_name("zone" + std::to_string(z));
      proto::CreateServerRequest server;
      server.set_zone_id(
          Call<proto::CreateZoneResponse>("TopologyService/CreateZone", zone).zone().zone_id());
      server.set_host_name("host" + std::to_string(z));
      proto::RegisterMetaserverRequest metaserver;
      metaserver.set_server_id(
          Call<proto::CreateServerResponse>("TopologyService/CreateServer", server).server().server_id());
      metaserver.set_uuid("uuid" + std::to_string(z));
      metaserver.set_address(listen.empty() ? "127.0.0.1:" + std::to_string(8200 + z) : listen[z - 1]);
      if (!grpc.empty()) metaserver.set_grpc_address(grpc[z - 1]);
      const auto there =
          Call<proto::RegisterMetaserverResponse>("TopologyService/RegisterMetaserver", metaserver);
      EXPECT_EQ(there.metaserver().metaserver_id(), static_cast<uint32_t>(z));
    }
  }
  uint64_t Chunks(uint32_t fs) {
    proto::AllocateS3ChunkRequest request;
    request.set_fs_id(fs);
    request.set_count(100);
    const auto response = Call<proto::AllocateS3ChunkResponse>("MdsService/AllocateS3Chunk", request);
    EXPECT_EQ(response.header().status(), proto::OK) << response.header().message();
    return response.first_chunk_id();
  }

  EtcdCluster etcd_{{.members = 3}};
  std::string dir_;
  std::unique_ptr<Processes> processes_;
  std::string addresses_[3], metrics_[3];
  size_t leader_ = 3;
  Duration waited_{};
};

TEST_F(MdsCluster, StateSurvivesFailoverAndRestart) {
  MakeTopology();
  proto::CreateFsRequest create;
  create.set_fs_name("data");
  create.set_directory("/objects");
  create.set_capacity(1 << 30);
  const auto made = Call<proto::CreateFsResponse>("MdsService/CreateFs", create);
  ASSERT_EQ(made.header().status(), proto::OK) << made.header().message();
  uint64_t chunks = Chunks(made.fs().fs_id());

  // The standbys redirect to the leader, and only the leader reports MdsService as healthy.
  for (size_t i = 0; i < 3; ++i) {
    EXPECT_TRUE(Serves(i, ""));
    EXPECT_EQ(Serves(i, "curvefs.proto.MdsService"), i == leader_);
    if (i == leader_) continue;
    proto::ListFsInfoResponse list;
    ASSERT_TRUE(
        CallAt(addresses_[i], "/curvefs.proto.MdsService/ListFsInfo", proto::ListFsInfoRequest(), &list)
            .ok());
    EXPECT_EQ(list.header().status(), proto::NOT_LEADER);
    EXPECT_EQ(list.header().leader().address(), addresses_[leader_]);
  }

  auto check = [&](const char* what) {
    const size_t before = leader_;
    proto::GetFsInfoRequest get;
    get.set_fs_name("data");
    const auto got = Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", get);
    std::printf("%s: another MDS serves after %lld ms\n", what, static_cast<long long>(waited_ / 1ms));
    EXPECT_NE(leader_, before);
    EXPECT_EQ(got.fs().SerializeAsString(), made.fs().SerializeAsString());
    const auto all =
        Call<proto::ListTopologyResponse>("TopologyService/ListTopology", proto::ListTopologyRequest());
    EXPECT_EQ(all.metaserver_size(), 3);
    proto::ListPartitionRequest partitions;
    partitions.set_fs_id(made.fs().fs_id());
    const auto list = Call<proto::ListPartitionResponse>("TopologyService/ListPartition", partitions);
    EXPECT_EQ(list.partition_size(), 3);
    EXPECT_EQ(list.copyset_size(), 3);
    const uint64_t next = Chunks(made.fs().fs_id());
    EXPECT_GT(next, chunks + 99) << "an object id was allocated twice";
    chunks = next;
  };
  size_t ended = leader_;
  processes_->Kill(ended);
  check("kill -9");
  EXPECT_LE(waited_, 3s + 3s);
  Start(ended);

  ended = leader_;
  EXPECT_EQ(processes_->Stop(ended), 0);
  check("SIGTERM");
  EXPECT_LE(waited_, 2s) << "the leader must resign on SIGTERM instead of letting its lease expire";
  Start(ended);

  // Simulate a power failure of every MDS and etcd member.
  for (size_t i = 0; i < 3; ++i) processes_->Kill(i);
  for (size_t i = 0; i < 3; ++i) etcd_.Kill(i);
  ASSERT_TRUE(etcd_.StartAll().ok());
  leader_ = 3;
  for (size_t i = 0; i < 3; ++i) Start(i);
  check("restart of all processes");
}

TEST_F(MdsCluster, ExportsLeadershipMetric) {
  Call<proto::ListFsInfoResponse>("MdsService/ListFsInfo", proto::ListFsInfoRequest());
  for (size_t i = 0; i < 3; ++i) {
    const std::string out = dir_ + "/metrics";
    const std::string command = "curl -s http://127.0.0.1:" + metrics_[i] + "/metrics > " + out;
    ASSERT_EQ(std::system(command.c_str()), 0);
    std::ifstream in(out);
    const std::string text(std::istreambuf_iterator<char>(in), {});
    EXPECT_NE(text.find("\ncurvefs_mds_leads " + std::string(i == leader_ ? "1" : "0") + "\n"), text.npos)
        << text;
  }
}

#if CURVEFS_RAFT
// The MDS creates a new file system's copysets and root directory on real metaservers, even if the MDS leader
// dies midway.
TEST_F(MdsCluster, CreatesAndMountsFileSystemDespiteFailover) {
  const auto ports = FreePorts(6);
  std::vector<std::string> listen, grpc;
  for (size_t i = 0; i < 3; ++i) {
    listen.push_back("127.0.0.1:" + std::to_string(ports[i]));
    grpc.push_back("127.0.0.1:" + std::to_string(ports[3 + i]));
  }
  MakeTopology(listen, grpc);
  proto::CreateFsRequest create;
  create.set_fs_name("data");
  create.set_directory("/objects");
  create.set_uuid("the-uuid");
  ASSERT_EQ(Call<proto::CreateFsResponse>("MdsService/CreateFs", create).header().status(), proto::OK);
  for (size_t i = 0; i < 3; ++i) {
    if (i == 2) processes_->Kill(leader_);
    const std::string dir = dir_ + "/metaserver" + std::to_string(i + 1);
    std::filesystem::create_directories(dir);
    auto line = processes_->Start(
        3 + i, {ProgramPath("curvefs-metaserver"), "--dir", dir, "--listen", listen[i], "--id",
                std::to_string(i + 1), "--grpc-listen", grpc[i], "--metrics", "off"});
    ASSERT_TRUE(line.has_value()) << line.error().ToString();
  }
  proto::MountFsRequest mount;
  mount.set_fs_name("data");
  mount.set_host("host");
  mount.set_mount_dir("/mnt");
  mount.set_client_uuid("client");
  proto::MountFsResponse mounted;
  const SteadyTime begin = Clock::System().Steady();
  do {
    mounted = Call<proto::MountFsResponse>("MdsService/MountFs", mount);
  } while (mounted.header().status() == proto::BUSY && Clock::System().Steady() < begin + 60s);
  ASSERT_EQ(mounted.header().status(), proto::OK) << mounted.header().message();
  std::printf("created and mounted after %lld ms\n",
              static_cast<long long>((Clock::System().Steady() - begin) / 1ms));
  EXPECT_EQ(mounted.fs().mount_num(), 1u);
  EXPECT_EQ(mounted.fs().state(), proto::FS_INITED);

  // The metaservers have the root directory.
  proto::ListPartitionRequest partitions;
  partitions.set_fs_id(mounted.fs().fs_id());
  const auto list = Call<proto::ListPartitionResponse>("TopologyService/ListPartition", partitions);
  ASSERT_EQ(list.partition_size(), 3);
  proto::GetInodeRequest root;
  root.mutable_header()->set_fs_id(mounted.fs().fs_id());
  root.mutable_header()->set_copyset_id(list.partition(0).copyset_id());
  root.set_inode_id(mounted.fs().root_inode_id());
  bool found = false;
  for (const std::string& address : grpc) {
    proto::GetInodeResponse inode;
    ASSERT_TRUE(CallAt(address, "/curvefs.proto.MetaServerService/GetInode", root, &inode).ok());
    found |= inode.header().status() == proto::OK && inode.inode().nlink() == 2;
  }
  EXPECT_TRUE(found);
}

// Metaservers register themselves. When one fails, its replicas are rebuilt on a fourth, even if the MDS
// leader dies meanwhile. When it returns, its stale replicas are deleted.
TEST_F(MdsCluster, ReplacesFailedMetaserver) {
  std::string mds;
  for (const std::string& address : addresses_) mds += (mds.empty() ? "" : ",") + address;
  const auto ports = FreePorts(8);
  std::string grpc[5];  // Indexed by metaserver id, from 1.
  auto start = [&](size_t i, const std::string& extra = "") {
    const auto at = [&](size_t n) { return "127.0.0.1:" + std::to_string(ports[n]); };
    const std::string number = std::to_string(i);
    grpc[i] = at(2 * i - 1);
    std::vector<std::string> args = {ProgramPath("curvefs-metaserver"),
                                     "--dir",
                                     dir_ + "/metaserver" + number,
                                     "--listen",
                                     at(2 * i - 2),
                                     "--grpc-listen",
                                     grpc[i],
                                     "--metrics",
                                     "off",
                                     "--mds",
                                     mds,
                                     "--zone",
                                     "zone" + number,
                                     "--host-name",
                                     "host" + number};
    if (!extra.empty()) args.push_back(extra);
    return processes_->Start(2 + i, args);
  };
  auto began = [&](size_t i, const Result<std::string>& line) {
    ASSERT_TRUE(line.has_value()) << line.error().ToString();
    EXPECT_TRUE(line->starts_with("metaserver " + std::to_string(i) + " listens on")) << *line;
  };
  for (size_t i = 1; i <= 3; ++i) ASSERT_NO_FATAL_FAILURE(began(i, start(i)));
  auto eventually = [](const std::function<bool()>& holds) {
    const SteadyTime end = Clock::System().Steady() + 120s;
    while (!holds()) {
      if (Clock::System().Steady() > end) return false;
      // Pause, to leave the CPU to the servers.
      Mutex mu;
      CondVar never;
      const MutexLock lock(mu);
      (void)never.WaitUntil(mu, Clock::System().Steady() + 50ms);
    }
    return true;
  };

  proto::CreateFsRequest create;
  create.set_fs_name("data");
  create.set_directory("/objects");
  const auto made = Call<proto::CreateFsResponse>("MdsService/CreateFs", create);
  ASSERT_EQ(made.header().status(), proto::OK) << made.header().message();
  const uint32_t fs = made.fs().fs_id();
  proto::GetFsInfoRequest get;
  get.set_fs_name("data");
  ASSERT_TRUE(eventually([&] {
    return Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", get).fs().state() == proto::FS_INITED;
  }));
  proto::ListPartitionRequest partitions;
  partitions.set_fs_id(fs);
  auto where = [&] {
    return Call<proto::ListPartitionResponse>("TopologyService/ListPartition", partitions);
  };
  const uint64_t root_copyset = where().partition(0).copyset_id();
  // Sends a request to each metaserver until the leader of the root's copyset accepts it.
  auto at_leader = [&](const std::string& method, auto request, auto* response) {
    request.mutable_header()->set_fs_id(fs);
    request.mutable_header()->set_copyset_id(root_copyset);
    return eventually([&] {
      for (size_t i = 1; i <= 4; ++i) {
        if (!processes_->running(2 + i)) continue;
        response->Clear();
        if (CallAt(grpc[i], "/curvefs.proto.MetaServerService/" + method, request, response).ok() &&
            response->header().status() == proto::OK)
          return true;
      }
      return false;
    });
  };
  for (int i = 0; i < 50; ++i) {
    proto::CreateRequest file;
    file.set_parent_inode_id(made.fs().root_inode_id());
    file.set_name("file" + std::to_string(i));
    file.set_mode(0100644);
    file.set_open_existing(true);  // An earlier attempt may have succeeded without a reply.
    proto::CreateResponse response;
    ASSERT_TRUE(at_leader("Create", file, &response)) << response.header().message();
  }

  ASSERT_NO_FATAL_FAILURE(began(4, start(4)));
  const proto::ListMetaserversRequest list;
  ASSERT_TRUE(eventually([&] {
    const auto all = Call<proto::ListMetaserversResponse>("ScheduleService/ListMetaservers", list);
    int online = 0;
    for (const auto& one : all.metaserver()) online += one.health() == proto::METASERVER_ONLINE;
    EXPECT_TRUE(all.metaserver_size() == 0 || all.metaserver(0).metaserver().token().empty());
    return online == 4;
  }));

  // Kill metaserver 1, and then the MDS leader while it is replacing the replicas.
  const SteadyTime lost = Clock::System().Steady();
  processes_->Kill(2 + 1);
  std::string seen;
  ASSERT_TRUE(eventually([&] {
    const auto all =
        Call<proto::GetOperatorsResponse>("ScheduleService/GetOperators", proto::GetOperatorsRequest());
    for (const auto& op : all.operator_()) seen += op.scheduler() == "recover" ? op.reason() : "";
    return !seen.empty();
  }));
  EXPECT_TRUE(seen.starts_with("metaserver 1 is offline")) << seen;
  processes_->Kill(leader_);
  auto replaced = [&] {
    const auto now = where();
    for (const auto& copyset : now.copyset()) {
      std::set<uint32_t> on;
      for (const auto& peer : copyset.peer()) {
        if (!peer.learner()) on.insert(static_cast<uint32_t>(peer.replica_id()));
      }
      if (copyset.peer_size() != 3 || on != std::set<uint32_t>{2, 3, 4}) return false;
    }
    return now.copyset_size() == 3;
  };
  ASSERT_TRUE(eventually(replaced));
  std::printf("replaced the replicas %lld ms after the metaserver was killed\n",
              static_cast<long long>((Clock::System().Steady() - lost) / 1ms));

  // The new replica has the same state as the others.
  EXPECT_TRUE(eventually([&] {
    std::set<uint64_t> digests;
    for (size_t i = 2; i <= 4; ++i) {
      proto::GetStateDigestRequest digest;
      digest.mutable_header()->set_copyset_id(root_copyset);
      proto::GetStateDigestResponse response;
      if (!CallAt(grpc[i], "/curvefs.proto.CopysetService/GetStateDigest", digest, &response).ok() ||
          response.header().status() != proto::OK || response.pairs() < 100)
        return false;
      digests.insert(response.digest());
    }
    return digests.size() == 1;
  }));
  // The new replica and one old replica form a quorum.
  processes_->Kill(2 + 2);
  proto::GetDentryRequest look;
  look.set_parent_inode_id(made.fs().root_inode_id());
  look.set_name("file49");
  proto::GetDentryResponse found;
  EXPECT_TRUE(at_leader("GetDentry", look, &found)) << found.header().message();

  // Both rejoin with their old ids. Metaserver 1 is no longer a member, so its replicas are deleted.
  ASSERT_NO_FATAL_FAILURE(began(2, start(2)));
  ASSERT_NO_FATAL_FAILURE(began(1, start(1)));
  EXPECT_TRUE(eventually([&] {
    proto::ListCopysetsResponse there;
    if (!CallAt(grpc[1], "/curvefs.proto.CopysetService/ListCopysets", proto::ListCopysetsRequest(), &there)
             .ok())
      return false;
    // A replica that rebalancing has placed there since then has a different id.
    for (const auto& replica : there.status()) {
      if (replica.replica_id() == 1) return false;
    }
    return true;
  }));

  // Deleting the file system removes it from the MDS and from all metaservers.
  proto::DeleteFsInfoRequest remove;
  remove.set_fs_name("data");
  ASSERT_EQ(Call<proto::DeleteFsInfoResponse>("MdsService/DeleteFsInfo", remove).header().status(),
            proto::OK);
  EXPECT_TRUE(eventually([&] {
    for (size_t i = 1; i <= 4; ++i) {
      proto::ListCopysetsResponse there;
      if (!CallAt(grpc[i], "/curvefs.proto.CopysetService/ListCopysets", proto::ListCopysetsRequest(), &there)
               .ok() ||
          there.status_size() > 0)
        return false;
    }
    return Call<proto::ListFsInfoResponse>("MdsService/ListFsInfo", proto::ListFsInfoRequest()).fs_size() ==
           0;
  }));

  // A metaserver from another cluster is rejected with an explanation.
  EXPECT_EQ(processes_->Stop(2 + 4), 0);
  const std::string file = dir_ + "/metaserver4/registration.toml";
  std::ifstream in(file);
  std::string text(std::istreambuf_iterator<char>(in), {});
  text.replace(text.find("cluster = \"") + 11, 8, "deadbeef");
  std::ofstream(file) << text;
  const auto refused = start(4);
  ASSERT_FALSE(refused.has_value());
  EXPECT_NE(refused.error().message().find("belongs to cluster deadbeef"), std::string::npos)
      << refused.error().message();
}
#endif

TEST(MdsProgram, RejectsInvalidOptions) {
  auto run = [](const std::string& flags) {
    const int status = std::system((ProgramPath("curvefs-mds") + " " + flags + " 2>/dev/null").c_str());
    return WEXITSTATUS(status);
  };
  EXPECT_EQ(run(""), 16) << "--etcd is required";
  EXPECT_EQ(run("--etcd nonsense"), 16);
  EXPECT_EQ(run("--etcd 127.0.0.1:1 --lease-time 2s"), 16) << "less than 1.5 election timeouts";
  EXPECT_EQ(run("--etcd 127.0.0.1:1 --etcd-cert /nowhere"), 16);
  EXPECT_EQ(run("--etcd 127.0.0.1:1 --unstable-after 1s"), 16) << "less than the heartbeat interval";
  EXPECT_EQ(run("--what"), 16);
}

}  // namespace
}  // namespace curvefs::test
